package suites;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Set;
import java.util.TreeSet;

/** Checks that no class has left classes.txt without a reason in not-run.txt. */
final class DroppedClasses {
  private DroppedClasses() {}

  /** @throws IllegalArgumentException if a class is in neither file, or in both */
  static void check(Path dir, Set<String> classes) throws IOException {
    Set<String> missing = everListed(dir);
    missing.removeAll(classes);
    boolean hasReason = false;
    for (String line : Files.readAllLines(dir.resolve("not-run.txt"))) {
      String name = line.strip();
      if (!line.startsWith(" ")) {
        hasReason = !line.isEmpty() && !line.startsWith("#");
      } else if (classes.contains(name)) {
        throw new IllegalArgumentException(name + " is in both classes.txt and not-run.txt");
      } else if (hasReason) {
        missing.remove(name);
      }
    }
    if (!missing.isEmpty()) {
      throw new IllegalArgumentException("restore these to classes.txt, or give a reason in not-run.txt: " + missing);
    }
  }

  private static Set<String> everListed(Path dir) {
    Set<String> names = new TreeSet<>();
    try {
      Commands.run("git", "-C", dir, "log", "--follow", "--patch", "--no-color", "--format=", "--", "classes.txt").lines()
          .filter(line -> line.matches("\\+\\w.*"))
          .forEach(line -> names.add(line.substring(1).split(" ")[0]));
    } catch (IOException e) {
      System.err.println("SKIPPED the check for dropped classes, which needs the Git history: " + e.getMessage());
    }
    return names;
  }
}
