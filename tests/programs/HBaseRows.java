import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.hadoop.hbase.HBaseConfiguration;
import org.apache.hadoop.hbase.TableName;
import org.apache.hadoop.hbase.client.Admin;
import org.apache.hadoop.hbase.client.ColumnFamilyDescriptorBuilder;
import org.apache.hadoop.hbase.client.Connection;
import org.apache.hadoop.hbase.client.ConnectionFactory;
import org.apache.hadoop.hbase.client.Put;
import org.apache.hadoop.hbase.client.Result;
import org.apache.hadoop.hbase.client.ResultScanner;
import org.apache.hadoop.hbase.client.Scan;
import org.apache.hadoop.hbase.client.Table;
import org.apache.hadoop.hbase.client.TableDescriptorBuilder;
import org.apache.hadoop.hbase.util.Bytes;

/**
 * Writes rows to HBase and reads them all back, first from its logs and then from its files. Prints the number of
 * acknowledged rows as it goes, so that the caller can kill servers during the load.
 *
 * <p>The property `existing` is the number of rows that earlier runs must have left, and `rows` is the new total.
 * The property `local` says that the region servers run on the DataNodes' host.
 */
public class HBaseRows {
  private static final TableName TABLE = TableName.valueOf("rows");
  private static final byte[] FAMILY = Bytes.toBytes("f");
  private static final byte[] COLUMN = Bytes.toBytes("c");
  private static final int EXISTING = Integer.getInteger("existing", 0);
  private static final int ROWS = Integer.getInteger("rows", 50_000);
  private static final int BATCH = 100;
  private static final int THREADS = 4;

  public static void main(String[] arguments) throws Exception {
    try (Connection connection = ConnectionFactory.createConnection(HBaseConfiguration.create());
        Admin admin = connection.getAdmin()) {
      if (EXISTING == 0) {
        byte[][] splits = {key(ROWS / 2)};
        admin.createTable(
            TableDescriptorBuilder.newBuilder(TABLE).setColumnFamily(ColumnFamilyDescriptorBuilder.of(FAMILY)).build(),
            splits);
      }
      check(connection, EXISTING);
      put(connection);
      check(connection, ROWS);
      admin.flush(TABLE);
      check(connection, ROWS);
      if (Boolean.getBoolean("local")) {
        checkLocality(admin);
      }
    }
  }

  private static void checkLocality(Admin admin) throws Exception {
    List<Float> localities = new ArrayList<>();
    for (var server : admin.getRegionServers()) {
      admin.getRegionMetrics(server, TABLE).forEach(region -> localities.add(region.getDataLocality()));
    }
    // HBase counts a block once for each DataNode on the host, so the index can exceed 1.
    if (localities.size() != 2 || localities.stream().anyMatch(locality -> locality < 0.99)) {
      throw new AssertionError("the locality of the two regions is " + localities);
    }
    System.out.println("both regions are local");
  }

  private static byte[] key(int row) {
    return Bytes.toBytes(String.format("%08d", row));
  }

  private static byte[] value(int row) {
    return Bytes.toBytes("row " + row + " ".repeat(row % 400));
  }

  private static void put(Connection connection) throws Exception {
    AtomicInteger acknowledged = new AtomicInteger();
    ExecutorService threads = Executors.newFixedThreadPool(THREADS);
    List<Future<?>> batches = new ArrayList<>();
    for (int start = EXISTING; start < ROWS; start += BATCH) {
      int first = start;
      batches.add(threads.submit(() -> {
        List<Put> puts = new ArrayList<>();
        for (int row = first; row < first + BATCH; row++) {
          puts.add(new Put(key(row)).addColumn(FAMILY, COLUMN, value(row)));
        }
        try (Table table = connection.getTable(TABLE)) {
          table.put(puts);
        }
        System.out.println(acknowledged.addAndGet(BATCH) + " rows");
        return null;
      }));
    }
    threads.shutdown();
    for (Future<?> batch : batches) {
      batch.get();
    }
  }

  private static void check(Connection connection, int expected) throws Exception {
    int next = 0;
    try (Table table = connection.getTable(TABLE); ResultScanner rows = table.getScanner(new Scan())) {
      for (Result row : rows) {
        if (!Arrays.equals(row.getRow(), key(next)) || !Arrays.equals(row.getValue(FAMILY, COLUMN), value(next))) {
          throw new AssertionError("expected row " + next + ", found " + row);
        }
        next++;
      }
    }
    if (next != expected) {
      throw new AssertionError("found " + next + " rows instead of " + expected);
    }
    System.out.println("all rows are present");
  }
}
