import java.io.PrintWriter;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Date;
import java.util.HashMap;
import java.util.Map;
import java.util.Set;
import org.apache.ranger.authorization.hadoop.config.RangerPluginConfig;
import org.apache.ranger.authorization.utils.JsonUtils;
import org.apache.ranger.plugin.model.RangerServiceDef.RangerAccessTypeDef;
import org.apache.ranger.plugin.policyengine.RangerAccessRequestImpl;
import org.apache.ranger.plugin.policyengine.RangerAccessResourceImpl;
import org.apache.ranger.plugin.service.RangerBasePlugin;
import org.apache.ranger.plugin.store.EmbeddedServiceDefsUtil;
import org.apache.ranger.plugin.util.RangerRoles;
import org.apache.ranger.plugin.util.ServicePolicies;
import org.apache.ranger.plugin.util.ServiceTags;

/**
 * Usage: Verdicts INPUT OUTPUT. Answers each line with one line. A policy set in JSON takes effect,
 * and is written back as Ranger serializes it. "USER GROUP,... ACCESS PATH MILLIS [OWNER]" gets a verdict.
 */
public class Verdicts {
  public static void main(String[] arguments) throws Exception {
    // Unconfigured, Log4j has Ranger format debug messages for every request.
    org.apache.log4j.Logger.getRootLogger().setLevel(org.apache.log4j.Level.OFF);
    var config = new RangerPluginConfig("hdfs", "lake", "hadal", null, null, null);
    config.getPolicyEngineOptions().disableTagRetriever = true;
    var plugin = new RangerBasePlugin(config);
    // The constructor resets this, and without it, "undecided" becomes "deny".
    config.setIsFallbackSupported(true);
    var definition = EmbeddedServiceDefsUtil.instance().getEmbeddedServiceDef("hdfs");
    try (var output = new PrintWriter(arguments[1], "UTF-8")) {
      for (String line : Files.readAllLines(Path.of(arguments[0]))) {
        if (line.startsWith("{")) {
          var policies = JsonUtils.jsonToObject(line, ServicePolicies.class);
          var roles = JsonUtils.jsonToObject(line, RangerRoles.class);
          policies.setServiceDef(definition);
          var tags = JsonUtils.jsonToObject(line, ServiceTags.class);
          var tagDefinition = EmbeddedServiceDefsUtil.instance().getEmbeddedServiceDef("tag");
          // Ranger Admin does this for every service.
          for (var access : definition.getAccessTypes()) {
            var copy = new RangerAccessTypeDef(access);
            copy.setName("hdfs:" + access.getName());
            tagDefinition.getAccessTypes().add(copy);
          }
          policies.getTagPolicies().setServiceDef(tagDefinition);
          plugin.setRoles(roles);
          plugin.setPolicies(policies);
          if (plugin.getTagEnricher() != null) {
            plugin.getTagEnricher().setServiceTags(tags);
          }
          output.println(JsonUtils.objectToJson(policies) + JsonUtils.objectToJson(roles) + JsonUtils.objectToJson(tags));
          continue;
        }
        String[] words = line.split(" ");
        String owner = words.length > 5 ? words[5] : null;
        var resource = new RangerAccessResourceImpl(new HashMap<>(Map.of("path", words[3])), owner);
        var groups = Set.of(words[1].split(","));
        var request = new RangerAccessRequestImpl(resource, words[2], words[0], groups, null);
        request.setAccessTime(new Date(Long.parseLong(words[4])));
        var result = plugin.isAccessAllowed(request);
        output.println(!result.getIsAccessDetermined() ? "undecided" : result.getIsAllowed() ? "allow" : "deny");
      }
    }
    System.exit(0);
  }
}
