import java.util.ArrayList;
import java.util.List;
import java.util.stream.Collectors;

/** One call with all its arguments chosen, ready to run on either cluster. */
record Call(Route route, String method, boolean mutates, String user, List<?> arguments, Body body) {
  /** How a call reaches the NameNode. */
  enum Route {
    /** {@code DistributedFileSystem}. */
    DFS,
    /** {@code WebHdfsFileSystem}. */
    WEB,
    /** {@code ClientProtocol}, which can send paths that {@code Path} would normalize or reject. */
    RPC
  }

  interface Body {
    Object run(Cluster cluster) throws Exception;
  }

  String name() {
    return route.name().toLowerCase() + "." + method;
  }

  /** Returns the plain path that each path argument was derived from. */
  List<String> paths() {
    return targets().stream().map(Target::plain).toList();
  }

  /** Returns the value of the argument {@code name=value}. */
  String named(String name) {
    return arguments.stream().map(String::valueOf).filter(text -> text.startsWith(name + "="))
        .findFirst().orElseThrow().substring(name.length() + 1);
  }

  boolean involvesSnapshot() {
    return targets().stream().map(Target::text).anyMatch(Tree::isInSnapshot);
  }

  /** Returns whether a path argument, as the client spells it, matches a regular expression. */
  boolean hasPath(String regex) {
    return targets().stream().anyMatch(target -> target.text().matches(regex));
  }

  private List<Target> targets() {
    List<Target> targets = new ArrayList<>();
    for (Object argument : arguments) {
      for (Object item : argument instanceof List<?> list ? list : List.of(argument)) {
        if (item instanceof Target target) {
          targets.add(target);
        }
      }
    }
    return targets;
  }

  @Override
  public String toString() {
    String list = arguments.stream().map(String::valueOf).collect(Collectors.joining(", "));
    return user + ": " + name() + "(" + list + ")";
  }
}
