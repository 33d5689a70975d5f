//! Builds the images of the example tomcat-war.
//!
//! - `minipod.local/tomcat`: Debian's Tomcat and headless Java runtime, in Debian's directory layout, without any
//!   application.
//! - `minipod.local/sample`: busybox and `/sample.war`, a web application of one page.
//!
//! The first build downloads about 51 MB and keeps 190 MB in `target/images`. Later builds reuse the images until a
//! constant in this file changes.

use super::{Layer, SHELL, archive, busybox_rootfs, copy, dir, link, make_dir, shared_libraries, write};
use crate::platform::Platform::Native;
use crate::{run, setup};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

/// Version of the image's layout. Increase it when the code below lays out the files differently. Otherwise [`build`]
/// keeps the old images, because it looks for changes only in the constants of this file.
const LAYOUT: &str = "1";

/// The process-related fields of the image config. The command does the same as Debian's start script, but without a
/// shell: the image has no shell, and this way Java itself gets the signals. The serial GC and the C1 JIT compiler give
/// the fastest start in a container with two processors and little memory.
const PROCESS: &str = r#""Entrypoint":["/usr/bin/java","-XX:+UseSerialGC","-XX:TieredStopAtLevel=1","-XX:-UsePerfData","-Xmx96m","-Djava.io.tmpdir=/tmp","-Dcatalina.home=/usr/share/tomcat10","-Dcatalina.base=/var/lib/tomcat10","-cp","/usr/share/tomcat10/bin/bootstrap.jar:/usr/share/tomcat10/bin/tomcat-juli.jar","org.apache.catalina.startup.Bootstrap","start"],"WorkingDir":"/var/lib/tomcat10","User":"tomcat""#;

/// A server with one connector. It reads applications directly from their archives, so their volume can be read-only.
const SERVER_XML: &str = r#"<?xml version="1.0" encoding="UTF-8"?>
<Server port="-1">
  <Service name="Catalina">
    <Connector port="8080" protocol="HTTP/1.1" maxThreads="8" minSpareThreads="2"/>
    <Engine name="Catalina" defaultHost="localhost">
      <Host name="localhost" appBase="webapps" unpackWARs="false" autoDeploy="false"/>
    </Engine>
  </Service>
</Server>
"#;

const PASSWD: &str = "root:x:0:0:root:/:/bin/false\ntomcat:x:8080:8080:Tomcat:/var/lib/tomcat10:/bin/false\n";
const GROUP: &str = "root:x:0:\ntomcat:x:8080:\n";

/// The sample application's descriptor. Tomcat needs it to serve the page at the application's own address.
const WEB_XML: &str = r#"<?xml version="1.0" encoding="UTF-8"?>
<web-app xmlns="https://jakarta.ee/xml/ns/jakartaee" version="5.0">
  <display-name>sample</display-name>
  <welcome-file-list>
    <welcome-file>hello.txt</welcome-file>
  </welcome-file-list>
</web-app>
"#;

const PAGE: &str = "hello from a war that an init container brought\n";

/// Directories of Debian's packages that the image does not need.
const LEFT_OUT: [&str; 4] = ["usr/share/doc", "usr/share/man", "usr/share/maven-repo", "usr/lib/debug"];
/// Files of the Java runtime that the image does not need: one for compilers, and one for heaps of 32 GB and more.
const LEFT_OUT_OF_JAVA: [&str; 2] = ["lib/ct.sym", "lib/server/classes_nocoops.jsa"];

/// Builds the images `tomcat` and `sample`, unless they exist and were built from the same constants.
///
/// # Errors
/// When a package cannot be fetched, or a file cannot be written.
pub fn build() -> Result<(), String> {
    let archives = [dir().join("tomcat.oci.tar"), dir().join("sample.oci.tar")];
    let stamp = dir().join("tomcat.recipe");
    let recipe = [LAYOUT, PROCESS, SERVER_XML, PASSWD, GROUP, WEB_XML, PAGE].concat();
    if archives.iter().all(|file| file.is_file()) && fs::read_to_string(&stamp).is_ok_and(|made_by| made_by == recipe) {
        return Ok(());
    }

    run::step("build the images minipod.local/tomcat and minipod.local/sample");
    let work = dir().join(format!("work-tomcat-{}", std::process::id()));
    let built = tomcat(&work, &archives[0]).and_then(|()| sample(&work, &archives[1]));
    let cleaned = fs::remove_dir_all(&work).map_err(|e| format!("remove {}: {e}", work.display()));
    built.and(cleaned).and_then(|()| write(&stamp, &recipe))
}

fn tomcat(work: &Path, to: &Path) -> Result<(), String> {
    let packages = work.join("packages");
    let root = work.join("tomcat");
    let java = setup::java_package()?;
    let mut names = setup::TOMCAT_CONTENT.to_vec();
    names.push(&java);
    setup::unpack(&names, &packages, &root)?;
    java_rootfs(&root)?;
    for destination in LEFT_OUT {
        remove(&root.join(destination))?;
    }

    // Debian's package scripts would do this during installation: copy the configuration and create Tomcat's writable
    // directories.
    for file in run::entries(&root.join("usr/share/tomcat10/etc"))? {
        copy(&file, &root.join("etc/tomcat10").join(file.file_name().unwrap_or_default()))?;
    }

    write(&root.join("etc/tomcat10/server.xml"), SERVER_XML)?;
    write(&root.join("etc/passwd"), PASSWD)?;
    write(&root.join("etc/group"), GROUP)?;
    for destination in ["tmp", "var/cache/tomcat10", "var/log/tomcat10"] {
        let destination = root.join(destination);
        make_dir(&destination)?;
        fs::set_permissions(&destination, fs::Permissions::from_mode(0o1777))
            .map_err(|e| format!("chmod {}: {e}", destination.display()))?;
    }

    let layer = Layer::pack(&root, &work.join("tomcat.tar"))?;
    archive(Native, "minipod.local/tomcat:latest", &[&layer], PROCESS, &work.join("tomcat-layout"), to)
}

/// Adds the C libraries that Java needs and the symbolic link `/usr/bin/java`, and removes the files of
/// `LEFT_OUT_OF_JAVA`.
fn java_rootfs(root: &Path) -> Result<(), String> {
    let all = run::entries(&root.join("usr/lib/jvm"))?;
    let home = all.iter().find(|home| home.join("bin/java").is_file() && !home.is_symlink());
    let home = home.ok_or("the Java package has no /usr/lib/jvm/*/bin/java")?;
    for file in [home.join("bin/java"), home.join("lib/server/libjvm.so")] {
        // Libraries of the Java package are already in the image.
        for library in shared_libraries(&file)?.iter().filter(|library| !library.starts_with(root)) {
            copy(library, &root.join(library.strip_prefix("/").unwrap_or(library)))?;
        }
    }

    for file in LEFT_OUT_OF_JAVA {
        remove(&home.join(file))?;
    }

    make_dir(&root.join("usr/bin"))?;
    let inside = home.strip_prefix(root.join("usr")).unwrap_or(home);
    link(&format!("../{}/bin/java", inside.display()), &root.join("usr/bin/java"))
}

fn sample(work: &Path, to: &Path) -> Result<(), String> {
    let base = work.join("busybox");
    busybox_rootfs(Native, &base)?;
    let content = work.join("war");
    let root = work.join("sample");
    make_dir(&content.join("WEB-INF"))?;
    make_dir(&root)?;

    let files = [("WEB-INF/web.xml", WEB_XML), ("hello.txt", PAGE)];
    for (name, text) in files {
        write(&content.join(name), text)?;
    }

    let names = files.map(|(name, _)| name);
    // 1980 is the oldest time that zip can store. With a fixed time, the same files always give the same bytes.
    run::output(Command::new("touch").args(["--date=1980-01-01T00:00:00Z"]).args(names).current_dir(&content))?;
    let mut zip = Command::new("zip");
    zip.args(["-q", "-X"]).arg(root.join("sample.war")).args(names).env("TZ", "UTC").current_dir(&content);
    run::output(&mut zip)?;

    let base = Layer::pack(&base, &work.join("busybox.tar"))?;
    let war = Layer::pack(&root, &work.join("sample.tar"))?;
    archive(Native, "minipod.local/sample:latest", &[&base, &war], SHELL, &work.join("sample-layout"), to)
}

/// Removes a file or a whole directory, if it exists.
fn remove(destination: &Path) -> Result<(), String> {
    let done = if destination.is_dir() { fs::remove_dir_all(destination) } else { fs::remove_file(destination) };
    match done {
        Err(e) if e.kind() != std::io::ErrorKind::NotFound => Err(format!("remove {}: {e}", destination.display())),
        _ => Ok(()),
    }
}
