import com.google.gson.Gson;
import com.google.gson.JsonParser;
import java.io.InputStreamReader;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Random;
import org.apache.ranger.admin.client.RangerAdminClient;
import org.apache.ranger.plugin.util.GrantRevokeRequest;
import org.apache.ranger.plugin.util.ServicePolicies;
import org.apache.ranger.plugin.util.ServiceTags;

/**
 * Writes random policies to ./policies.json, and serves them to the plug-in in place of Ranger Admin.
 * Arguments: FIRST_SEED SEEDS. Each seed has a tree of its own.
 */
public class Policies implements RangerAdminClient {
  static final List<String> USERS = List.of("alice", "bob", "carol");
  static final List<String> GROUPS = List.of("staff", "eng", "guests");
  private static final Path FILE = Path.of("policies.json");

  public static void main(String[] arguments) throws Exception {
    List<Object> policies = new ArrayList<>();
    long first = Long.parseLong(arguments[0]);
    for (long seed = first; seed < first + Long.parseLong(arguments[1]); seed++) {
      Random random = new Random(~seed);
      for (int count = 0; count < 10; count++) {
        String below = count < 2 ? "" : directory(random) + pick(random, List.of("", "", "", "/f", "/g", "/*", "/*/f"));
        policies.add(policy(random, policies.size() + 1, top(seed) + below, count < 6));
      }
    }
    var definition = new InputStreamReader(Policies.class.getResourceAsStream("/service-defs/ranger-servicedef-hdfs.json"));
    Files.writeString(FILE, new Gson().toJson(
        Map.of("serviceName", "test", "policyVersion", 1, "serviceDef", JsonParser.parseReader(definition), "policies", policies)));
  }

  static String top(long seed) {
    return "/seed" + seed + "-top";
  }

  static String directory(Random random) {
    String path = "";
    for (int depth = 1 + random.nextInt(3); depth > 0; depth--) {
      path += pick(random, List.of("/a", "/b"));
    }
    return path;
  }

  static <T> T pick(Random random, List<T> choices) {
    return choices.get(random.nextInt(choices.size()));
  }

  private static Object policy(Random random, int id, String path, boolean allows) {
    Map<String, Object> policy = new HashMap<>(Map.of("id", id, "name", "p" + id, "service", "test", "isEnabled", true));
    policy.put("resources", Map.of("path", Map.of("values", List.of(path), "isRecursive", random.nextInt(4) > 0)));
    policy.put("policyPriority", random.nextInt(8) == 0 ? 1 : 0);
    policy.put(allows ? "policyItems" : "denyPolicyItems", items(random, allows ? 0.8 : 0.5));
    if (random.nextInt(5) == 0) {
      policy.put(allows ? "allowExceptions" : "denyExceptions", items(random, 0.5));
    }
    return policy;
  }

  private static Object items(Random random, double share) {
    var accesses = List.of("read", "write", "execute").stream()
        .filter(it -> random.nextDouble() < share).map(it -> Map.of("type", it, "isAllowed", true)).toList();
    return List.of(switch (random.nextInt(6)) {
      case 0 -> Map.of("accesses", accesses, "users", List.of("{OWNER}"));
      case 1 -> Map.of("accesses", accesses, "groups", List.of("public"));
      case 2, 3 -> Map.of("accesses", accesses, "users", List.of(pick(random, USERS)));
      default -> Map.of("accesses", accesses, "groups", List.of(pick(random, GROUPS)));
    });
  }

  @Override
  public ServicePolicies getServicePoliciesIfUpdated(long known, long activated) throws Exception {
    return known == 1 ? null : new Gson().fromJson(Files.readString(FILE), ServicePolicies.class);
  }

  @Override public void init(String service, String application, String prefix) {}
  @Override public void grantAccess(GrantRevokeRequest request) {}
  @Override public void revokeAccess(GrantRevokeRequest request) {}
  @Override public ServiceTags getServiceTagsIfUpdated(long known, long activated) { return null; }
  @Override public List<String> getTagTypes(String pattern) { return null; }
}
