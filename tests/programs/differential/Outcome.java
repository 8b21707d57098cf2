import java.util.Set;
import org.apache.hadoop.ipc.RemoteException;
import org.apache.hadoop.security.AccessControlException;

/** What a call returned ({@code fields}) or threw ({@code exception} and {@code message}). */
record Outcome(Fields fields, String exception, String message) {
  /** Exceptions that indicate a bug, as opposed to an error that HDFS reports intentionally. */
  private static final Set<String> CRASHES = Set.of(
      "java.lang.ArrayIndexOutOfBoundsException",
      "java.lang.AssertionError",
      "java.lang.NullPointerException",
      "java.lang.StringIndexOutOfBoundsException",
      // WebHDFS on a DataNode wraps some of the NameNode's errors twice, which loses their class.
      RemoteException.class.getName());

  static Outcome of(Call call, Cluster cluster) {
    try {
      Fields fields = Fields.of(cluster, call.body().run(cluster));
      if (call.involvesSnapshot()) {
        fields.inSnapshot().removeDirectoryTimes();
      }
      return new Outcome(fields, null, null);
    } catch (Exception e) {
      return new Outcome(null, className(e), String.valueOf(e.getMessage()).split("\n")[0]);
    }
  }

  static String className(Exception e) {
    return e instanceof RemoteException remote ? remote.getClassName() : e.getClass().getName();
  }

  boolean failed() {
    return exception != null;
  }

  boolean denied() {
    return kind().equals("AccessControlException");
  }

  boolean says(String text) {
    return failed() && message.contains(text);
  }

  boolean crashed() {
    // The WebHDFS client reports an Error on the server as an IOException.
    return failed() && CRASHES.contains(exception) || says("java.lang.AssertionError: ");
  }

  /** The exception's simple name, a boolean or null result, or "returns". */
  String kind() {
    if (failed()) {
      return exception.substring(exception.lastIndexOf('.') + 1);
    }
    String value = String.valueOf(fields.get("value"));
    return fields.get("value") != null && value.matches("true|false|null") ? value : "returns";
  }

  /** The message without IDs, ports and client names. */
  String comparableMessage() {
    return message.replaceAll("DFSClient_\\S+", "CLIENT").replaceAll("\\d{4,}", "N");
  }

  /** Describes the parts of this outcome that differ from the other one. */
  String contrast(Outcome other) {
    if (failed()) {
      return exception + ": " + message;
    }
    return other.failed() ? fields.toString() : fields.show(fields.differences(other.fields));
  }
}
