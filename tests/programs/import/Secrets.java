import static java.nio.charset.StandardCharsets.ISO_8859_1;

import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Base64;
import java.util.HashMap;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeSet;
import java.util.stream.Collectors;

/** Searches files for secrets, in the encodings that a node might write. */
final class Secrets {
  private record Needle(String name, byte[] bytes) {}

  /** Indexed by their first eight bytes, so that one pass finds all of them. */
  private final Map<Long, List<Needle>> needles = new HashMap<>();

  /** Adds a secret of at least 16 bytes. */
  void add(String name, byte[] secret) {
    String raw = new String(secret, ISO_8859_1);
    addEncoded(name + " (raw)", raw);
    addEncoded(name + " (hex)", HexFormat.of().formatHex(secret));
    addEncoded(name + " (hex)", HexFormat.of().withUpperCase().formatHex(secret));
    // Rust's Debug format.
    addEncoded(name + " (decimal)", raw.chars().mapToObj(String::valueOf).collect(Collectors.joining(", ")));
    // Inside a longer value, the secret may start at any position in a group of three bytes.
    for (int skip = 0; skip < 3; skip++) {
      byte[] groups = Arrays.copyOfRange(secret, skip, skip + (secret.length - skip) / 3 * 3);
      addEncoded(name + " (base64)", Base64.getEncoder().encodeToString(groups));
      addEncoded(name + " (base64)", Base64.getUrlEncoder().encodeToString(groups));
    }
  }

  private void addEncoded(String name, String text) {
    byte[] bytes = text.getBytes(ISO_8859_1);
    needles.computeIfAbsent(ByteBuffer.wrap(bytes).getLong(), prefix -> new ArrayList<>()).add(new Needle(name, bytes));
  }

  /** Returns each match below the directories as {@code NAME (ENCODING) in FILE}. */
  Set<String> search(String... directories) throws IOException {
    Set<String> matches = new TreeSet<>();
    for (String directory : directories) {
      try (var files = Files.walk(Path.of(directory))) {
        for (Path file : files.filter(Files::isRegularFile).toList()) {
          search(file, matches);
        }
      }
    }
    return matches;
  }

  private void search(Path file, Set<String> matches) throws IOException {
    byte[] data = Files.readAllBytes(file);
    ByteBuffer words = ByteBuffer.wrap(data);
    for (int start = 0; start + Long.BYTES <= data.length; start++) {
      long prefix = words.getLong(start);
      // Most of the data is preallocated space.
      List<Needle> candidates = prefix == 0 ? null : needles.get(prefix);
      if (candidates == null) {
        continue;
      }
      for (Needle needle : candidates) {
        int length = needle.bytes.length;
        if (Arrays.equals(data, start, Math.min(start + length, data.length), needle.bytes, 0, length)) {
          matches.add(needle.name + " in " + file);
        }
      }
    }
  }
}
