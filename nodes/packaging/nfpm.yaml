# The .deb and the RPM. `build` sets the variables.
name: hadal
version: ${VERSION}
release: "1"
arch: ${ARCH}
section: admin
maintainer: Hadal's contributors
license: Apache-2.0
description: |-
  A reimplementation of HDFS with high availability
  NameNodes with automatic failover, a JournalNode quorum, DataNodes, and Hadoop's
  commands and protocols. The handbook is in /usr/share/doc/hadal/handbook.
contents:
  - { src: "${TREE}/usr/", dst: /usr, expand: true }
  - { src: "${TREE}/etc/hadal/*", dst: /etc/hadal/, type: config|noreplace, expand: true }
overrides:
  deb:
    depends: ["libc6 (>= ${GLIBC})", adduser]
    recommends: [procps, libgssapi-krb5-2]
    suggests: [krb5-user, krb5-kdc, krb5-admin-server]
    scripts: { postinstall: debian/postinst, preremove: debian/prerm, postremove: debian/postrm }
  rpm:
    depends: ["glibc >= ${GLIBC}", shadow-utils, coreutils]
    recommends: [procps-ng, krb5-libs]
    suggests: [krb5-workstation, krb5-server]
    scripts: { postinstall: rpm/post, preremove: rpm/preun, postremove: rpm/postun }
