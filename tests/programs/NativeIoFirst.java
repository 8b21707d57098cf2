/**
 * A Java agent that lets newer Hadoop jars use the libhadoop of Hadoop 3.3.
 *
 * <p>With 3.5 jars, NativeIO fails to initialize, and its cleanup frees a JNI reference that DomainSocket
 * shares. If DomainSocket was initialized first, the next short-circuit read crashes the JVM.
 */
public final class NativeIoFirst {
  public static void premain(String options) {
    try {
      Class.forName("org.apache.hadoop.io.nativeio.NativeIO");
    } catch (ClassNotFoundException e) {
      // Tools such as javac and Maven inherit the agent.
    }
  }
}
