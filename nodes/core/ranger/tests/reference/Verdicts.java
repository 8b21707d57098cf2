import com.google.gson.GsonBuilder;
import java.io.PrintWriter;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Date;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.apache.ranger.authorization.hadoop.config.RangerPluginConfig;
import org.apache.ranger.authorization.utils.JsonUtils;
import org.apache.ranger.plugin.model.RangerPolicy;
import org.apache.ranger.plugin.model.RangerService;
import org.apache.ranger.plugin.model.RangerServiceDef;
import org.apache.ranger.plugin.model.RangerServiceDef.RangerAccessTypeDef;
import org.apache.ranger.plugin.policyengine.RangerAccessRequestImpl;
import org.apache.ranger.plugin.policyengine.RangerAccessResourceImpl;
import org.apache.ranger.plugin.service.RangerBasePlugin;
import org.apache.ranger.plugin.service.RangerBaseService;
import org.apache.ranger.plugin.service.RangerDefaultService;
import org.apache.ranger.plugin.store.EmbeddedServiceDefsUtil;
import org.apache.ranger.plugin.util.RangerRoles;
import org.apache.ranger.plugin.util.ServicePolicies;
import org.apache.ranger.plugin.util.ServiceTags;
import org.apache.ranger.services.tag.RangerServiceTag;

/**
 * Usage: Verdicts INPUT OUTPUT. Answers each line with one line. A policy set in JSON takes effect,
 * and is written back as Ranger serializes it. "USER GROUP,... ACCESS PATH MILLIS [OWNER]" gets a verdict.
 * Two lines come first: a new service's downloads, without and with their empty fields.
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
      printDefaults(definition, output);
      for (String line : Files.readAllLines(Path.of(arguments[0]))) {
        if (line.startsWith("{")) {
          var policies = JsonUtils.jsonToObject(line, ServicePolicies.class);
          var roles = JsonUtils.jsonToObject(line, RangerRoles.class);
          policies.setServiceDef(definition);
          var tags = JsonUtils.jsonToObject(line, ServiceTags.class);
          policies.getTagPolicies().setServiceDef(tagDefinition("hdfs"));
          // The engine modifies what it is given.
          output.println(JsonUtils.objectToJson(policies) + JsonUtils.objectToJson(roles) + JsonUtils.objectToJson(tags));
          plugin.setRoles(roles);
          plugin.setPolicies(policies);
          if (plugin.getTagEnricher() != null) {
            plugin.getTagEnricher().setServiceTags(tags);
          }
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

  /** Adds the services' access types, as Ranger Admin does. */
  static RangerServiceDef tagDefinition(String... services) throws Exception {
    var definition = EmbeddedServiceDefsUtil.instance().getEmbeddedServiceDef("tag");
    for (String service : services) {
      for (var access : EmbeddedServiceDefsUtil.instance().getEmbeddedServiceDef(service).getAccessTypes()) {
        var copy = new RangerAccessTypeDef(access);
        copy.setName(service + ":" + access.getName());
        definition.getAccessTypes().add(copy);
      }
    }
    return definition;
  }

  static List<RangerPolicy> defaultPolicies(RangerBaseService service, RangerServiceDef definition, String name) throws Exception {
    service.init(definition, new RangerService(definition.getName(), name, "", null, Map.of("username", "bob")));
    var policies = service.getDefaultRangerPolicies();
    long id = 0;
    // Ranger Admin sets these when it stores a policy.
    for (var policy : policies) {
      policy.setId(++id);
      policy.setGuid("guid");
      policy.setServiceType(definition.getName());
      policy.setResourceSignature("signature");
      policy.setZoneName("");
      policy.setCreatedBy("Admin");
      policy.setUpdatedBy("Admin");
      policy.setCreateTime(new Date());
      policy.setUpdateTime(new Date());
    }
    return policies;
  }

  static void printDefaults(RangerServiceDef definition, PrintWriter output) throws Exception {
    var byTag = new ServicePolicies.TagPolicies();
    byTag.setServiceName("tags");
    byTag.setServiceId(2L);
    byTag.setPolicyVersion(1L);
    byTag.setPolicyUpdateTime(new Date());
    byTag.setServiceConfig(Map.of("ranger.plugin.audit.filters", "[]"));
    byTag.setServiceDef(tagDefinition("hdfs", "hive", "hbase", "kafka"));
    byTag.setPolicies(defaultPolicies(new RangerServiceTag(), byTag.getServiceDef(), "tags"));
    var policies = new ServicePolicies();
    policies.setServiceName("lake");
    policies.setServiceId(1L);
    policies.setPolicyVersion(1L);
    policies.setPolicyUpdateTime(new Date());
    policies.setServiceConfig(byTag.getServiceConfig());
    policies.setServiceDef(definition);
    policies.setPolicies(defaultPolicies(new RangerDefaultService(), definition, "lake"));
    policies.setTagPolicies(byTag);
    var tags = new ServiceTags();
    tags.setServiceName("lake");
    tags.setTagVersion(1L);
    tags.setTagUpdateTime(new Date());
    output.println(JsonUtils.objectToJson(policies) + JsonUtils.objectToJson(tags));
    var gson = new GsonBuilder().serializeNulls().create();
    output.println(gson.toJson(policies) + gson.toJson(tags));
  }
}
