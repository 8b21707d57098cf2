package suites;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.function.Consumer;
import org.objectweb.asm.ClassReader;
import org.objectweb.asm.ClassWriter;
import org.objectweb.asm.Opcodes;
import org.objectweb.asm.tree.AbstractInsnNode;
import org.objectweb.asm.tree.ClassNode;
import org.objectweb.asm.tree.InsnList;
import org.objectweb.asm.tree.InsnNode;
import org.objectweb.asm.tree.LdcInsnNode;
import org.objectweb.asm.tree.MethodInsnNode;
import org.objectweb.asm.tree.MethodNode;
import org.objectweb.asm.tree.VarInsnNode;

/** Writes instrumented copies of a few Hadoop client classes, which call into this package. */
public final class Instrument implements Opcodes {
  private static final String REMOTE_EXCEPTION = "org/apache/hadoop/ipc/RemoteException";
  private static final String UGI = "org/apache/hadoop/security/UserGroupInformation";

  /** The only argument is the output directory. */
  public static void main(String[] args) throws IOException {
    rewrite(args[0], REMOTE_EXCEPTION, method -> {
      if (method.name.equals("<init>") && method.desc.contains("RpcErrorCodeProto")) {
        method.instructions.insert(code(new VarInsnNode(ALOAD, 1), new VarInsnNode(ALOAD, 2),
            call("Hints", "remoteError", "Ljava/lang/String;Ljava/lang/String;")));
      }
    });
    rewrite(args[0], "org/apache/hadoop/hdfs/protocolPB/ClientDatanodeProtocolTranslatorPB", method -> {
      if (method.name.equals("shutdownDatanode")) {
        method.instructions.insert(call("HadalCluster", "shutdownRequested", ""));
      }
    });
    rewrite(args[0], "org/apache/hadoop/hdfs/client/impl/BlockReaderLocal", method -> {
      if (method.name.equals("read")) {
        method.instructions.insert(call("ShortCircuit", "recordRead", ""));
      }
    });
    // Tests write their TLS settings next to their own class file, which fails inside a jar.
    rewrite(args[0], "org/apache/hadoop/security/ssl/KeyStoreTestUtil", method -> {
      if (method.name.equals("getClasspathDir")) {
        method.instructions = code(new LdcInsnNode("."), new InsnNode(ARETURN));
        method.localVariables = null;
      }
    });
    // Settings replaces a test's keystore with a KMS, so translate the NameNode's answer back.
    rewrite(args[0], "org/apache/hadoop/fs/FsServerDefaults", method -> {
      for (AbstractInsnNode instruction : method.instructions.toArray()) {
        if (method.name.equals("getKeyProviderUri") && instruction.getOpcode() == ARETURN) {
          method.instructions.insertBefore(instruction,
              new MethodInsnNode(INVOKESTATIC, "suites/KeyStoreKms", "keyStoreAt", "(Ljava/lang/String;)Ljava/lang/String;"));
        }
      }
    });
    rewrite(args[0], UGI, method -> {
      if (method.name.equals("doAs")) {
        method.instructions.insert(code(new VarInsnNode(ALOAD, 0), call("TestUsers", "actingAs", "L" + UGI + ";")));
      }
      for (AbstractInsnNode instruction : method.instructions.toArray()) {
        if (method.name.endsWith("UserForTesting") && instruction.getOpcode() == ARETURN) {
          method.instructions.insertBefore(instruction,
              code(new InsnNode(DUP), call("TestUsers", "created", "L" + UGI + ";")));
        }
      }
    });
  }

  private static AbstractInsnNode call(String owner, String method, String parameters) {
    return new MethodInsnNode(INVOKESTATIC, "suites/" + owner, method, "(" + parameters + ")V");
  }

  private static InsnList code(AbstractInsnNode... instructions) {
    InsnList list = new InsnList();
    for (AbstractInsnNode instruction : instructions) {
      list.add(instruction);
    }
    return list;
  }

  private static void rewrite(String dir, String className, Consumer<MethodNode> change) throws IOException {
    ClassNode node = new ClassNode();
    new ClassReader(className).accept(node, 0);
    node.methods.forEach(change);
    ClassWriter writer = new ClassWriter(ClassWriter.COMPUTE_MAXS);
    node.accept(writer);
    Path file = Path.of(dir, className + ".class");
    Files.createDirectories(file.getParent());
    Files.write(file, writer.toByteArray());
  }
}
