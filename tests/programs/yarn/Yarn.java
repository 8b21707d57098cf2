import org.apache.hadoop.metrics2.lib.DefaultMetricsSystem;
import org.apache.hadoop.service.Service;
import org.apache.hadoop.yarn.conf.YarnConfiguration;
import org.apache.hadoop.yarn.server.nodemanager.NodeManager;
import org.apache.hadoop.yarn.server.resourcemanager.ResourceManager;

/** Runs a ResourceManager and a NodeManager in one JVM. Containers run as separate processes. */
public final class Yarn {
  public static void main(String[] arguments) throws InterruptedException {
    DefaultMetricsSystem.setMiniClusterMode(true);
    for (Service service : new Service[] {new ResourceManager(), new NodeManager()}) {
      service.init(new YarnConfiguration());
      service.start();
    }
    Thread.currentThread().join();
  }
}
