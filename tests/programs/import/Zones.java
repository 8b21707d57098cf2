import java.io.File;
import java.io.IOException;
import java.net.URI;
import java.nio.file.Files;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Base64;
import java.util.HashMap;
import java.util.HashSet;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.apache.hadoop.crypto.key.KeyProviderCryptoExtension;
import org.apache.hadoop.crypto.key.KeyProviderCryptoExtension.EncryptedKeyVersion;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.fs.SafeModeAction;
import org.apache.hadoop.hdfs.DistributedFileSystem;
import org.apache.hadoop.security.Credentials;

/** Tests a secure cluster that has imported a {@link ZoneSample}. The cases build on each other. */
final class Zones extends Case {
  private static final int LENGTH = ZoneSample.LENGTH;
  /** Without a certificate, Hadal's tools use the ticket. */
  private static final String HADAL = "HADAL_TLS__DIR=no-certificates \"$hadal\"";

  private static DistributedFileSystem fs;
  private static List<Client> javaClients;
  private static List<Client> clients;

  public static void main(String[] args) throws Exception {
    fs = connect();
    FileSystem web = FileSystem.get(URI.create("swebhdfs://" + fs.getUri().getAuthority()), fs.getConf());
    String dfs = HADAL + " dfs";
    String curl = "curl -sSL --fail-with-body --cacert cluster/tls/ca.pem --negotiate -u : https://"
        + System.getProperty("web") + "/webhdfs/v1%s?op=";
    javaClients = List.of(new JavaClient("hdfs", fs), new JavaClient("swebhdfs", web));
    clients = new ArrayList<>(javaClients);
    clients.add(new ShellClient("hadal", dfs + " -cat %s", dfs + " -put content %s", dfs + " -appendToFile content %s"));
    clients.add(new ShellClient("curl", curl + "OPEN", curl + "CREATE -T content", curl + "APPEND -X POST -T content"));
    run(args, Map.of(
        "list", Zones::liveZonesAreListed,
        "create-zone", Zones::zoneNeedsAnExistingKey,
        "imported", Zones::importedFilesAreReadable,
        "write", () -> clientsReadEachOthersFiles(clients, "new"),
        "fetch-tokens", Zones::fetchTokens,
        "token-only", () -> clientsReadEachOthersFiles(javaClients, "token"),
        "barred", Zones::barredUserIsRefused,
        "checkpoint", Zones::checkpoint,
        "append", Zones::clientsTakeTurnsAppending,
        "search", Zones::nodesHoldNoSecrets));
  }

  private interface Client {
    String name();

    byte[] read(String path) throws IOException;

    void write(String path, byte[] data, boolean append) throws IOException;
  }

  private record JavaClient(String name, FileSystem fs) implements Client {
    @Override
    public byte[] read(String path) throws IOException {
      return Case.read(fs, new Path(path));
    }

    @Override
    public void write(String path, byte[] data, boolean append) throws IOException {
      try (var out = append ? fs.append(new Path(path)) : create(fs, new Path(path), 3)) {
        out.write(data);
      }
    }
  }

  /** The commands have {@code %s} for the path, and upload the local file {@code content}. */
  private record ShellClient(String name, String cat, String put, String appendTo) implements Client {
    @Override
    public byte[] read(String path) throws IOException {
      return execute(cat.formatted(path));
    }

    @Override
    public void write(String path, byte[] data, boolean append) throws IOException {
      Files.write(new File("content").toPath(), data);
      execute((append ? appendTo : put).formatted(path));
    }

    private static byte[] execute(String command) throws IOException {
      File errors = new File("errors");
      Process process = new ProcessBuilder("bash", "-c", command).redirectError(errors).start();
      byte[] output = process.getInputStream().readAllBytes();
      if (process.onExit().join().exitValue() != 0) {
        throw new IOException(command + ": " + Files.readString(errors.toPath()) + new String(output));
      }
      return output;
    }
  }

  private static void checkPlaintext(List<Client> readers, String path, int length) throws IOException {
    byte[] expected = ZoneSample.plaintext(0, length);
    for (Client reader : readers) {
      check(Arrays.equals(expected, reader.read(path)), reader.name() + " read the wrong content from " + path);
    }
  }

  private static void importedFilesAreReadable() throws IOException {
    ZoneSample.checkKeyVersions(fs);
    for (String path : ZoneSample.FILES.keySet()) {
      checkPlaintext(clients, path, LENGTH);
    }
  }

  private static void clientsReadEachOthersFiles(List<Client> clients, String prefix) throws IOException {
    var keyVersions = Map.of("/outer", "aes128@1", "/outer/striped", "aes128@1", "/outer/nested", "aes256@0", "/new", "aes256@0");
    for (String directory : keyVersions.keySet()) {
      for (Client writer : clients) {
        String path = directory + "/" + prefix + "-" + writer.name();
        writer.write(path, ZoneSample.plaintext(0, LENGTH), false);
        checkEquals(keyVersions.get(directory), fs.getFileEncryptionInfo(new Path(path)).getEzKeyVersionName(), "key of " + path);
        checkPlaintext(clients, path, LENGTH);
      }
    }
  }

  private static void clientsTakeTurnsAppending() throws IOException {
    for (String path : List.of("/outer/first", "/outer/nested/file", "/new/new-hdfs")) {
      int length = LENGTH;
      for (Client writer : clients) {
        writer.write(path, ZoneSample.plaintext(length, length + 1003), true);
        length += 1003;
      }
      checkPlaintext(clients, path, length);
    }
    checkPlaintext(clients, "/outer/.snapshot/s/first", LENGTH);
  }

  /** Collects tokens as a job submission does. Each file system must also get one from the KMS. */
  private static void fetchTokens() throws IOException {
    Credentials all = new Credentials();
    for (Client client : javaClients) {
      Credentials own = new Credentials();
      checkEquals(2, ((JavaClient) client).fs.addDelegationTokens("alice", own).length, "tokens from " + client.name());
      all.addAll(own);
    }
    all.writeTokenStorageFile(new Path(new File("zones.token").toURI()), fs.getConf());
  }

  private static void liveZonesAreListed() throws IOException {
    Map<String, String> found = new HashMap<>();
    for (var zones = fs.listEncryptionZones(); zones.hasNext();) {
      var zone = zones.next();
      found.put(zone.getPath(), zone.getKeyName());
    }
    checkEquals(ZoneSample.ZONES, found, "zones");
  }

  private static void zoneNeedsAnExistingKey() throws Exception {
    Path zone = new Path("/new");
    fs.mkdirs(zone);
    fs.setOwner(zone, "alice", null);
    IOException error = checkFails("using a missing key", () -> fs.createEncryptionZone(zone, "missing"));
    check(error.getMessage().contains("Key missing doesn't exist"), "wrong error: " + error);
    shell(HADAL + " crypto -createZone -keyName aes256 -path " + zone);
  }

  /** Runs as the superuser, whom only the KMS can stop. */
  private static void barredUserIsRefused() throws Exception {
    byte[] text = ZoneSample.plaintext(0, 100);
    byte[] ciphertext = read(fs, new Path("/.reserved/raw/outer/first"));
    check(ciphertext.length == LENGTH && !new String(ciphertext).contains(ZoneSample.MARKER), "the raw file is not ciphertext");
    for (Client client : clients) {
      check(Arrays.equals(ciphertext, client.read("/.reserved/raw/outer/first")), client.name() + " read other raw bytes");
      checkDenied("reading with " + client.name(), () -> client.read("/outer/first"));
      checkDenied("writing with " + client.name(), () -> client.write("/outer/barred-" + client.name(), text, false));
      String existing = "/outer/new-" + client.name();
      checkDenied("appending with " + client.name(), () -> client.write(existing, text, true));
      checkEquals((long) LENGTH, fs.getFileStatus(new Path(existing)).getLen(), "length of " + existing);
    }
  }

  private static void checkDenied(String what, Action action) throws Exception {
    IOException error = checkFails(what, action);
    check(error.getMessage().contains("DECRYPT_EEK"), what + " did not report the KMS's refusal: " + error);
  }

  /** Saves an image for the search to cover. */
  private static void checkpoint() throws IOException {
    fs.setSafeMode(SafeModeAction.ENTER);
    fs.saveNamespace();
    fs.setSafeMode(SafeModeAction.LEAVE);
  }

  private static byte[] unwrappedKey(String path) throws Exception {
    var info = fs.getFileEncryptionInfo(new Path(path));
    var wrapped = EncryptedKeyVersion.createForDecryption(
        info.getKeyName(), info.getEzKeyVersionName(), info.getIV(), info.getEncryptedDataEncryptionKey());
    return KeyProviderCryptoExtension.createKeyProviderCryptoExtension(fs.getKeyProvider()).decryptEncryptedKey(wrapped).getMaterial();
  }

  private static void nodesHoldNoSecrets() throws Exception {
    Secrets secrets = new Secrets();
    secrets.add("plaintext", ZoneSample.MARKER.getBytes());
    for (String name : Set.copyOf(ZoneSample.ZONES.values())) {
      fs.getKeyProvider().getKeyVersions(name).forEach(key -> secrets.add(key.getVersionName(), key.getMaterial()));
    }
    Set<String> paths = new HashSet<>(ZoneSample.FILES.keySet());
    for (var files = fs.listFiles(new Path("/"), true); files.hasNext();) {
      paths.add(files.next().getPath().toUri().getPath());
    }
    Set<String> keys = new HashSet<>();
    for (String path : paths) {
      byte[] key = unwrappedKey(path);
      check(keys.add(HexFormat.of().formatHex(key)), path + " shares its key with another file");
      secrets.add("key of " + path, key);
    }

    // The control leaks a decoy outside the zones. The same search must find it in each kind of storage.
    byte[] decoy = content(0, 16);
    secrets.add("decoy", decoy);
    Path control = new Path("/" + HexFormat.of().formatHex(decoy) + "-" + Base64.getUrlEncoder().encodeToString(decoy));
    write(fs, control, decoy.length);
    fs.setXAttr(control, "user.decoy", decoy);
    // Stopping flushes the logs, and keeps files from disappearing during the search.
    shell("dev down");
    Set<String> matches = secrets.search("cluster", "sample");
    System.out.println("searched for the keys of " + paths.size() + " files, and found:\n" + String.join("\n", matches));
    for (String expected : List.of("(raw) in cluster/data/dn", "(raw) in cluster/data/jn", "(hex) in cluster/logs", "(base64) in cluster/logs")) {
      check(matches.stream().anyMatch(it -> it.startsWith("decoy " + expected)), "the search missed the decoy " + expected);
    }
    matches.removeIf(it -> it.startsWith("decoy"));
    checkEquals(Set.of(), matches, "leaks");
  }
}
