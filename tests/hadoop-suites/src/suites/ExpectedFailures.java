package suites;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** Parses expected-failures.txt, whose header describes the format. */
final class ExpectedFailures {
  enum Kind {
    ABSENT("absent"),
    NOT_APPLICABLE("not applicable"),
    DELIBERATE("deliberate"),
    DEFECT("defect");

    final String label;

    Kind(String label) {
      this.label = label;
    }
  }

  /**
   * @param expect a pattern that the failure text must contain; null if the outcome depends on the host
   * @param mayPass whether the failure depends on a race
   * @param skip whether the test is skipped by default
   */
  record Entry(Kind kind, String reason, Pattern expect, boolean mayPass, boolean skip) {}

  private static final Pattern HEADING = Pattern.compile("\\[(.+?)] (.+)");

  private ExpectedFailures() {}

  /** Returns the entries by test name. */
  static Map<String, Entry> read(Path file) throws IOException {
    Map<String, Entry> entries = new LinkedHashMap<>();
    Entry group = null;
    for (String line : Files.readAllLines(file)) {
      if (line.isBlank() || line.startsWith("#")) {
        continue;
      }
      Matcher heading = HEADING.matcher(line);
      if (heading.matches()) {
        group = new Entry(kind(heading.group(1)), heading.group(2), null, false, false);
      } else if (group == null) {
        throw invalid("this line precedes the first heading", line);
      } else if (line.startsWith("expect: ") || line.startsWith("allow: ")) {
        Pattern expect = Pattern.compile(line.split(": ", 2)[1]);
        group = new Entry(group.kind(), group.reason(), expect, line.startsWith("allow: "), false);
      } else if (line.startsWith("skip: ")) {
        group = new Entry(group.kind(), group.reason(), group.expect(), group.mayPass(), true);
      } else if (!line.startsWith(" ") || !line.contains("#")) {
        throw invalid("expected an indented CLASS#TEST", line);
      } else if (group.expect() == null && !group.skip()) {
        throw invalid("these tests have neither `expect:` nor `skip:`", line);
      } else {
        String[] parts = line.strip().split("#", 2);
        for (String test : parts[1].split(",")) {
          if (entries.put(parts[0] + "#" + test, group) != null) {
            throw invalid(test + " is listed twice", line);
          }
        }
      }
    }
    return entries;
  }

  private static Kind kind(String label) {
    return Arrays.stream(Kind.values())
        .filter(kind -> kind.label.equals(label))
        .findFirst()
        .orElseThrow(() -> invalid("unknown kind", label));
  }

  private static IllegalArgumentException invalid(String problem, String line) {
    return new IllegalArgumentException("expected-failures.txt: " + problem + ": " + line.strip());
  }
}
