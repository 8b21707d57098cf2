import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.Path;
import org.apache.spark.sql.Row;
import org.apache.spark.sql.SparkSession;

/** Uses Spark on all cores of one host to write a partitioned Parquet table of `count` rows and scan all its columns. */
public class SparkParquet extends Program {
  private static final String TABLE = "/parquet";

  private final SparkSession spark =
      SparkSession.builder().master("local[*]").config("spark.ui.enabled", false).config("spark.log.level", "WARN").getOrCreate();

  public static void main(String[] arguments) {
    serve(SparkParquet::new);
  }

  @Override
  double run(Workload workload) throws Exception {
    return seconds(() -> switch (workload.operation()) {
      case "write" -> write(workload);
      case "scan" -> scan(workload);
      case "clean" -> FileSystem.get(spark.sparkContext().hadoopConfiguration()).delete(new Path(TABLE), true);
      default -> throw new IllegalArgumentException(workload.operation());
    });
  }

  private boolean write(Workload workload) {
    spark.range(0, workload.count(), 1, workload.threads())
        .selectExpr("id", "id % 16 AS day", "xxhash64(id) AS user", "rand(1) AS price", "hex(xxhash64(-id)) AS item")
        .write().partitionBy("day").parquet(TABLE);
    return true;
  }

  private boolean scan(Workload workload) {
    Row totals = spark.read().parquet(TABLE).selectExpr("sum(id)", "max(user)", "sum(price)", "sum(length(item))").head();
    long rows = workload.count();
    if (totals.getLong(0) != rows * (rows - 1) / 2) {
      throw new IllegalStateException("rows are missing: " + totals);
    }
    return true;
  }
}
