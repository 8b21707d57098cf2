import java.util.List;
import java.util.Set;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.StorageType;
import org.apache.hadoop.hdfs.protocol.ClientProtocol;
import org.apache.hadoop.hdfs.protocol.HdfsConstants;

/** Generates calls for quotas and storage policies. */
record StorageCalls(Calls calls, Arguments random) {
  /** The storage types that both clusters have. */
  static final List<StorageType> TYPES = List.of(StorageType.SSD, StorageType.DISK, StorageType.ARCHIVE);

  private static final Set<String> HDFS_ONLY_POLICIES = Set.of("LAZY_PERSIST", "PROVIDED", "ALL_NVDIMM");
  private static final long KEEP = HdfsConstants.QUOTA_DONT_SET;
  private static final long CLEAR = HdfsConstants.QUOTA_RESET;

  void register() {
    if (random.uses(Feature.QUOTAS)) {
      calls.weigh(8, this::setQuota);
      calls.weigh(3, this::setTypeQuota, calls::quotaUsage, calls::contentSummary);
      calls.weigh(1, this::setInvalidQuota);
    }
    if (random.uses(Feature.POLICIES)) {
      calls.weigh(8, this::setPolicy);
      calls.weigh(3, this::unsetPolicy, this::getPolicy);
      calls.weigh(1, this::listPolicies, this::satisfyPolicy);
    }
  }

  private Call setQuota() {
    long names = random.oneOf(KEEP, CLEAR, (long) random.below(5), 1L + random.below(30));
    return quota(calls.target(Arguments.Kind.DIRECTORY), names, space(), null);
  }

  private Call setTypeQuota() {
    long space = space();
    // When asked to keep a type quota, HDFS overwrites it with the directory's space quota.
    return space == KEEP ? null : quota(calls.target(Arguments.Kind.DIRECTORY), KEEP, space, random.pick(TYPES));
  }

  private Call setInvalidQuota() {
    // Hadal checks the values first and HDFS checks them last, so nothing else may be wrong.
    calls.user = Cluster.SUPERUSER;
    Target root = Target.of("/");
    return random.oneOf(
        quota(root, -2, KEEP, null),
        quota(root, KEEP, -2, null),
        quota(root, KEEP, -2, StorageType.SSD),
        quota(root, 10, CLEAR, StorageType.SSD));
  }

  private Call quota(Target target, long names, long space, StorageType type) {
    List<?> arguments = List.of(target, "names=" + names, "space=" + space, "type=" + type);
    return calls.mutation(type == null ? "setQuota" : "setTypeQuota", arguments, calls.command(target,
        type == null
            ? (fs, path) -> fs.setQuota(path, names, space)
            : (fs, path) -> fs.setQuotaByStorageType(path, type, space),
        (namenode, path) -> namenode.setQuota(path, names, space, type)));
  }

  private long space() {
    return random.oneOf(KEEP, CLEAR, 1024L * random.below(8), (long) random.below(30_000));
  }

  private Call setPolicy() {
    Target target = calls.target(Arguments.Kind.EXISTING);
    String policy = random.policy();
    return calls.mutation("setStoragePolicy", List.of(target, policy), calls.command(target,
        (fs, path) -> fs.setStoragePolicy(path, policy),
        (namenode, path) -> namenode.setStoragePolicy(path, policy)));
  }

  private Call unsetPolicy() {
    Target target = calls.target(Arguments.Kind.EXISTING);
    return calls.mutation("unsetStoragePolicy", List.of(target),
        calls.command(target, FileSystem::unsetStoragePolicy, ClientProtocol::unsetStoragePolicy));
  }

  private Call getPolicy() {
    Target target = calls.target(Arguments.Kind.EXISTING);
    // See Fields.inSnapshot.
    return Tree.isInSnapshot(target.text()) ? null : calls.read("getStoragePolicy", List.of(target),
        calls.query(target, FileSystem::getStoragePolicy, ClientProtocol::getStoragePolicy));
  }

  private Call listPolicies() {
    return calls.route == Call.Route.RPC ? null : calls.read("getStoragePolicies", List.of(),
        cluster -> calls.fs(cluster).getAllStoragePolicies().stream()
            .filter(policy -> !HDFS_ONLY_POLICIES.contains(policy.getName()))
            .toList());
  }

  private Call satisfyPolicy() {
    // HDFS records the request in an extended attribute, which these features would expose.
    if (random.uses(Feature.XATTRS) || random.uses(Feature.SNAPSHOTS)) {
      return null;
    }
    Target target = calls.target(Arguments.Kind.EXISTING);
    return calls.mutation("satisfyStoragePolicy", List.of(target),
        calls.command(target, FileSystem::satisfyStoragePolicy, ClientProtocol::satisfyStoragePolicy));
  }
}
