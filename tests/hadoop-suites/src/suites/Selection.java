package suites;

import java.util.List;
import java.util.Set;

/**
 * The tests to run from one class.
 *
 * @param className a class name without {@code org.apache.hadoop.}, or the name of a suite without classes
 * @param tests method names or case numbers; empty for the whole class
 */
record Selection(String className, Set<String> tests) {
  static final String PACKAGE = "org.apache.hadoop.";

  String suite() {
    if (className.startsWith("cli.")) {
      return "cli";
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
