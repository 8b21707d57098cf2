package suites;

import java.util.List;
import java.util.Set;

/**
 * The tests to run from one class.
 *
 * @param className the class name with the {@code org.apache.hadoop.} prefix removed, or the suite name if the suite has no test classes
 * @param tests method names or case numbers; empty for the whole class
 */
record Selection(String className, Set<String> tests) {
  static final String PACKAGE = "org.apache.hadoop.";

  String suite() {
    if (className.startsWith("cli.")) {
      return "cli";
    }
    if (className.startsWith("hadal-shell")) {
      return "hadal-shell";
    }
    return className.contains(".") ? "junit" : className;
  }

  boolean isWholeClass() {
    return tests.isEmpty();
  }

  /** The selected tests as {@code CLASS#TEST}. */
  List<String> names() {
    return tests.stream().map(test -> className + "#" + test).toList();
  }

  boolean includes(String name) {
    return isWholeClass() ? name.startsWith(className + "#") : names().contains(name);
  }
}
