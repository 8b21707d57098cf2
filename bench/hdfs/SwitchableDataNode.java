import java.lang.reflect.Field;
import java.util.Scanner;
import org.apache.hadoop.hdfs.server.datanode.DNConf;
import org.apache.hadoop.hdfs.server.datanode.DataNode;
import org.apache.hadoop.io.nativeio.NativeIO;

/**
 * HDFS's DataNode, with dfs.datanode.synconclose set by lines of "true" or "false" on standard input. Each line is
 * echoed once it applies. HDFS reads that setting only at startup, and a restart would lose the JVM's warm-up.
 */
public class SwitchableDataNode {
  public static void main(String[] arguments) {
    try {
      if (!NativeIO.isAvailable()) {
        throw new IllegalStateException("NativeIO is unavailable, so this DataNode would not read ahead");
      }
      DNConf conf = DataNode.createDataNode(arguments, null).getDnConf();
      Field setting = DNConf.class.getDeclaredField("syncOnClose");
      setting.setAccessible(true);
      for (Scanner input = new Scanner(System.in); input.hasNextLine(); ) {
        setting.setBoolean(conf, Boolean.parseBoolean(input.nextLine()));
        System.out.println(setting.getBoolean(conf));
      }
    } catch (Throwable failure) {
      failure.printStackTrace();
    }
    Runtime.getRuntime().halt(1);
  }
}
