import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.regex.Pattern;

/** Counts the calls, and groups the differences by call and by each cluster's outcome. */
final class Findings {
  private static final class Group {
    int count;
    String example;
  }

  private final Map<String, Group> groups = new TreeMap<>();
  private final Map<String, Map<String, Integer>> outcomesByCall = new TreeMap<>();
  private int calls;
  private int failedCalls;
  private int trees;

  void countCall(Call call, Outcome expected) {
    calls++;
    failedCalls += expected.failed() ? 1 : 0;
    outcomesByCall.computeIfAbsent(call.name(), key -> new TreeMap<>())
        .merge(expected.kind(), 1, Integer::sum);
  }

  void countTree() {
    trees++;
  }

  /** Records a difference. Each group keeps its shortest example. */
  void add(String title, List<String> lines) {
    List<String> indented = new ArrayList<>();
    lines.forEach(line -> indented.add("    " + abbreviate(line)));
    String example = String.join("\n", indented);
    Group group = groups.computeIfAbsent(title, key -> new Group());
    group.count++;
    if (group.example == null || weight(example) < weight(group.example)) {
      group.example = example;
    }
  }

  boolean isEmpty() {
    return groups.isEmpty();
  }

  /** Prints how often each call had each outcome on HDFS, which shows what the run covered. */
  void printCoverage() {
    outcomesByCall.forEach((call, outcomes) -> System.out.println(call + " " + outcomes));
  }

  void print() {
    groups.forEach((title, group) ->
        System.out.printf("%s (%d times)%n%s%n", title, group.count, group.example));
    System.out.printf(
        "Compared %d calls (%d of them fail on HDFS) and %d trees: %d differences of %d kinds.%n",
        calls, failedCalls, trees, groups.values().stream().mapToInt(group -> group.count).sum(),
        groups.size());
  }

  /** Prefers examples with ordinary paths, even if they are longer. */
  private static int weight(String example) {
    return example.length() + (example.contains("/.") || example.contains("}") ? 1000 : 0);
  }

  /** Abbreviates long repetitions using regular expression syntax: {@code (n){255}}. */
  private static String abbreviate(String line) {
    String text = line;
    for (String unit : List.of("/" + "p".repeat(200), "/p", "p", "n", "\u00e9")) {
      text = Pattern.compile("(?:" + unit + "){20,}+").matcher(text)
          .replaceAll(run -> "(" + unit + "){" + run.group().length() / unit.length() + "}");
    }
    return text.length() > 400 ? text.substring(0, 400) + "..." : text;
  }
}
