import java.util.ArrayList;
import java.util.Arrays;
import java.util.EnumSet;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.TreeSet;
import java.util.stream.Stream;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.XAttrSetFlag;
import org.apache.hadoop.fs.permission.AclEntry;
import org.apache.hadoop.fs.permission.FsAction;
import org.apache.hadoop.hdfs.XAttrHelper;
import org.apache.hadoop.hdfs.protocol.ClientProtocol;

/** Generates calls for ACLs and extended attributes. */
record AttributeCalls(Calls calls, Arguments random) {
  /** The limit on the entries in each scope of an ACL, and on an inode's attributes. */
  private static final int ENTRIES_MAX = 32;

  /** The limit on the total size of an attribute's value and its name without the prefix. */
  private static final int XATTR_BYTES_MAX = 16384;

  void register() {
    if (random.uses(Feature.ACLS)) {
      calls.weigh(8, this::setAcl, this::modifyAclEntries);
      calls.weigh(3, this::removeAclEntries, this::removeAcl, calls::getAclStatus);
    }
    if (random.uses(Feature.XATTRS)) {
      calls.weigh(14, this::setXAttr);
      calls.weigh(5, this::removeXAttr, this::getXAttrs, this::listXAttrs);
      calls.weigh(1, this::fillXAttrs);
    }
  }

  private Call setAcl() {
    Target target = calls.target(Arguments.Kind.EXISTING);
    List<AclEntry> acl = entries(true);
    for (String type : List.of("user", "group", "other")) {
      // An access ACL is invalid without all three base entries.
      if (random.percent(95)) {
        acl.add(random.below(acl.size() + 1), AclEntry.parseAclEntry(type + "::" + action(), true));
      }
    }
    return calls.mutation("setAcl", List.of(target, acl), calls.command(target,
        (fs, path) -> fs.setAcl(path, acl),
        (namenode, path) -> namenode.setAcl(path, acl)));
  }

  private Call modifyAclEntries() {
    Target target = calls.target(Arguments.Kind.EXISTING);
    List<AclEntry> acl = entries(true);
    return calls.mutation("modifyAclEntries", List.of(target, acl), calls.command(target,
        (fs, path) -> fs.modifyAclEntries(path, acl),
        (namenode, path) -> namenode.modifyAclEntries(path, acl)));
  }

  private Call removeAclEntries() {
    Target target = calls.targetWith("acl", Arguments.Kind.EXISTING);
    List<AclEntry> acl = entries(false);
    return calls.mutation("removeAclEntries", List.of(target, acl), calls.command(target,
        (fs, path) -> fs.removeAclEntries(path, acl),
        (namenode, path) -> namenode.removeAclEntries(path, acl)));
  }

  private Call removeAcl() {
    Target target = calls.targetWith("acl", Arguments.Kind.EXISTING);
    return random.oneOf(
        calls.mutation("removeAcl", List.of(target),
            calls.command(target, FileSystem::removeAcl, ClientProtocol::removeAcl)),
        calls.mutation("removeDefaultAcl", List.of(target),
            calls.command(target, FileSystem::removeDefaultAcl, ClientProtocol::removeDefaultAcl)));
  }

  /** Returns ACL entries, which may be duplicated, malformed or too many. */
  private List<AclEntry> entries(boolean withAction) {
    boolean many = random.percent(6);
    int count = many ? ENTRIES_MAX - 5 + random.below(7) : random.oneOf(0, 1, 1, 1, 2, 2, 3, 4);
    int defaultPercent = random.oneOf(0, 0, 50, 100);
    List<AclEntry> entries = new ArrayList<>();
    // Duplicates get the same action, because HDFS keeps whichever one its binary search finds.
    Map<String, String> actions = new HashMap<>();
    for (int i = 0; i < count; i++) {
      String scope = random.percent(defaultPercent) ? "default:" : "";
      String subject = many ? "user:u" + i : subject();
      String suffix = withAction ? ":" + actions.computeIfAbsent(scope + subject, key -> action()) : "";
      entries.add(AclEntry.parseAclEntry(scope + subject + suffix, withAction));
    }
    return entries;
  }

  private String subject() {
    return random.percent(15)
        ? random.oneOf("user:", "group:", "other:", "mask:alice", "other:alice")
        : random.oneOf("user:alice", "user:bob", "user:carol", "group:staff", "group:eng", "mask:");
  }

  private String action() {
    return random.percent(40) ? "rwx" : random.oneOf(FsAction.values()).SYMBOL;
  }

  private Call setXAttr() {
    Target target = random.percent(50) ? calls.target(Arguments.Kind.EXISTING) : withXAttrs();
    String name = xattrName();
    // WebHDFS sends the value in the URL, whose length each web server limits differently.
    int size = calls.route != Call.Route.WEB && random.percent(12)
        ? XATTR_BYTES_MAX - random.below(2) : random.oneOf(0, 1, 2, 20);
    byte[] value = random.percent(10) ? null : Arrays.copyOf(random.data(), size);
    EnumSet<XAttrSetFlag> flags = EnumSet.allOf(XAttrSetFlag.class);
    flags.removeIf(flag -> random.percent(20));
    String shown = value == null ? "no value" : size + " bytes";
    return calls.mutation("setXAttr", List.of(target, name, shown, flags), calls.command(target,
        (fs, path) -> fs.setXAttr(path, name, value, flags),
        (namenode, path) -> namenode.setXAttr(path, XAttrHelper.buildXAttr(name, value), flags)));
  }

  /** Sets attributes until the inode has too many. */
  private Call fillXAttrs() {
    Target target = withXAttrs();
    return calls.route != Call.Route.DFS ? null : calls.mutation("fillXAttrs", List.of(target), cluster -> {
      for (int i = 0; i <= ENTRIES_MAX; i++) {
        calls.fs(cluster).setXAttr(target.path(cluster), "user." + i, null);
      }
      return "done";
    });
  }

  private Call removeXAttr() {
    Target target = withXAttrs();
    String name = xattrName();
    return calls.mutation("removeXAttr", List.of(target, name), calls.command(target,
        (fs, path) -> fs.removeXAttr(path, name),
        (namenode, path) -> namenode.removeXAttr(path, XAttrHelper.buildXAttr(name))));
  }

  private Call getXAttrs() {
    Target target = withXAttrs();
    List<String> names = Stream.generate(this::xattrName).limit(random.oneOf(0, 0, 1, 1, 2)).toList();
    return calls.read("getXAttrs", List.of(target, names), calls.query(target,
        (fs, path) -> Fields.describe(names.isEmpty() ? fs.getXAttrs(path) : fs.getXAttrs(path, names)),
        (namenode, path) -> Fields.describe(XAttrHelper.buildXAttrMap(
            namenode.getXAttrs(path, names.stream().map(XAttrHelper::buildXAttr).toList())))));
  }

  private Call listXAttrs() {
    Target target = withXAttrs();
    return calls.read("listXAttrs", List.of(target), calls.query(target,
        (fs, path) -> new TreeSet<>(fs.listXAttrs(path)),
        (namenode, path) -> new TreeSet<>(XAttrHelper.buildXAttrMap(namenode.listXAttrs(path)).keySet())));
  }

  private Target withXAttrs() {
    return calls.targetWith("xattrs", Arguments.Kind.EXISTING);
  }

  private String xattrName() {
    return random.percent(20)
        ? random.oneOf("USER.a", "user.A", "user.\u00e9 &", "user.", "a", "other.a", "system.a", "security.a")
        : random.oneOf("user.a", "user.a", "user.a", "user.b", "trusted.a", "raw.a");
  }
}
