package org.apache.hadoop.crypto.key.kms.server;

import java.io.File;
import java.io.FileWriter;
import java.io.IOException;
import java.io.Writer;
import java.net.URL;
import java.net.URLClassLoader;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.Callable;
import org.apache.hadoop.conf.Configuration;

/**
 * Forwards to Hadoop's class of the same name, which runs the real KMS. That class comes from an
 * older release with conflicting libraries, so it has its own class loader.
 */
public class MiniKMS {
  public static class Builder {
    private File confDir;

    public Builder setKmsConfDir(File dir) {
      confDir = dir.getAbsoluteFile();
      return this;
    }

    public MiniKMS build() {
      return new MiniKMS(confDir);
    }
  }

  private static ClassLoader loader;
  private static String keyGenerator;

  private final File confDir;
  private Object server;

  private MiniKMS(File confDir) {
    this.confDir = confDir;
  }

  /** Returns the only user who may generate keys on the running KMS, if its ACL names one. */
  public static Optional<String> keyGenerator() {
    return Optional.ofNullable(keyGenerator).filter(acl -> acl.matches("\\w+"));
  }

  public void start() throws Exception {
    keyGenerator = completeConfiguration().get("hadoop.kms.acl.GENERATE_EEK");
    if (loader == null) {
      List<URL> jars = new ArrayList<>();
      for (File jar : new File(System.getProperty("suites.kms")).listFiles()) {
        jars.add(jar.toURI().toURL());
      }
      loader = new URLClassLoader(jars.toArray(URL[]::new), ClassLoader.getPlatformClassLoader());
    }
    server = withLoader(() -> {
      Object builder = loader.loadClass(Builder.class.getName()).getConstructor().newInstance();
      builder.getClass().getMethod("setKmsConfDir", File.class).invoke(builder, confDir);
      return call(builder, "build");
    });
    call(server, "start");
  }

  public URL getKMSUrl() {
    return (URL) call(server, "getKMSUrl");
  }

  public void stop() {
    keyGenerator = null;
    call(server, "stop");
  }

  private Configuration completeConfiguration() throws IOException {
    File site = new File(confDir, "kms-site.xml");
    Configuration conf = new Configuration(false);
    if (site.exists()) {
      conf.addResource(site.toURI().toURL());
    }
    conf.setIfUnset("hadoop.kms.key.provider.uri", "jceks://file@" + confDir + "/kms.keystore");
    // Tests rely on the KMS sharing the NameNode's proxy user rules through a static field. These
    // are their proxy users. Hadal's DataNodes also need a rule, and run as the first one.
    for (String user : List.of(System.getProperty("user.name"), "oozie")) {
      conf.set("hadoop.kms.proxyuser." + user + ".hosts", "*");
      conf.set("hadoop.kms.proxyuser." + user + ".users", "*");
    }
    try (Writer out = new FileWriter(site)) {
      conf.writeXml(out);
    }
    return conf;
  }

  private static Object call(Object target, String method) {
    return withLoader(() -> target.getClass().getMethod(method).invoke(target));
  }

  /** Jetty and Log4j find classes through the thread's class loader. */
  private static Object withLoader(Callable<Object> action) {
    Thread thread = Thread.currentThread();
    ClassLoader previous = thread.getContextClassLoader();
    thread.setContextClassLoader(loader);
    try {
      return action.call();
    } catch (Exception e) {
      throw new IllegalStateException("the KMS failed", e);
    } finally {
      thread.setContextClassLoader(previous);
    }
  }
}
