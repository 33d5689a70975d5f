//! Moves a real PostgreSQL and a web app from Docker to minipod, to a second node, and back, as
//! docs/guides/from-docker.md describes. The database is in the anonymous volume of its image's `VOLUME`.

use minipod_tests::cluster::{Cluster, image};
use minipod_tests::docker;

use crate::manual::shell::Shell;

/// Builds an image from busybox and this machine's PostgreSQL.
const BUILD: &str = r#"set -e
mkdir -p image/root; cd image
bin=$(ls -d /usr/lib/postgresql/*/bin | tail -n 1)
programs="$bin/initdb $bin/postgres $bin/psql $bin/pg_isready $bin/../lib/plpgsql.so $bin/../lib/dict_snowball.so"
libraries=$(ldd $programs | grep -o '[[:space:]]/[^ ]*' | sort -u)
cp -rL --parents $programs $libraries /usr/share/postgresql /usr/share/zoneinfo/Etc root
mkdir -p root/www/cgi-bin; cp ../rows.cgi root/www/cgi-bin/rows; cp ../database.sh root; chmod 755 root/www/cgi-bin/rows
docker build --quiet --tag PROJECT-web:1 -f - . <<END
FROM minipod.local/busybox
COPY root /
RUN echo postgres:x:999:999::/:/bin/sh >>/etc/passwd; mkdir -p /pg /uploads; chown 999:999 /pg; chmod 700 /pg
ENV PATH=/bin:$bin PGDATA=/pg PGUSER=postgres
END
printf 'FROM PROJECT-web:1\nUSER 999:999\nVOLUME /pg\n' | docker build --quiet --tag PROJECT-db:1 -"#;

const DATABASE: &str = "set -e
if [ ! -e /pg/PG_VERSION ]; then
  initdb --no-sync --no-locale --data-checksums --wal-segsize=1 --auth=trust
  echo 'host all all all trust' >>/pg/pg_hba.conf
  echo 'CREATE TABLE items (id serial PRIMARY KEY, place text, body text)' | postgres --single postgres
fi
exec postgres -k '' -c listen_addresses='*' -c shared_buffers=16MB";

/// Adds 5,000 rows and a line in a file for the place in the query, and prints what is stored.
const PAGE: &str = r#"#!/bin/sh
echo
psql -h db -qc "INSERT INTO items (place, body) SELECT '$QUERY_STRING', md5(n::text) FROM generate_series(1, 5000) n"
echo $QUERY_STRING >>/uploads/log
psql -h db -Atc "SELECT place, count(DISTINCT body) FROM items GROUP BY place ORDER BY min(id)"
echo $(cat /uploads/log)
"#;

const FILE: &str = "name: PROJECT
services:
  db:
    image: PROJECT-db:1
    command: [sh, /database.sh]
    stop_signal: SIGINT
    restart: always
    healthcheck: {test: [CMD, pg_isready, -h, 127.0.0.1], interval: 1s, retries: 60}
  web:
    image: PROJECT-web:1
    command: [sh, -c, 'trap exit TERM; httpd -f -p 8080 -h /www & wait']
    restart: unless-stopped
    depends_on: {db: {condition: service_healthy}}
    volumes: ['uploads:/uploads']
volumes:
  uploads:
";

/// Removes what the test has created in Docker, also after a failure.
struct DockerProject<'a> {
    shell: &'a Shell,
    compose: String,
    name: String,
}

impl Drop for DockerProject<'_> {
    fn drop(&mut self) {
        let DockerProject { shell, compose, name } = self;
        let _ = shell.run(&format!("{compose} down --volumes --timeout 1; docker rmi {name}-db:1 {name}-web:1"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn postgres_moves_from_docker_to_a_second_node_and_back() {
    let cluster = Cluster::start(&[("a", "8Gi"), ("b", "8Gi")]).await;
    let shell = Shell::new(&cluster);
    let name = format!("moving{}", std::process::id());
    let project = DockerProject { shell: &shell, compose: docker::compose_program().display().to_string(), name };
    let DockerProject { compose: docker_compose, name, .. } = &project;

    docker::load(&image("busybox"));
    shell.save("database.sh", DATABASE);
    shell.save("rows.cgi", PAGE);
    shell.save("compose.yaml", &FILE.replace("PROJECT", name));
    shell.output_of(&BUILD.replace("PROJECT", name));

    let mut places = Vec::new();
    let mut visit = |compose: &str, place: &'static str| {
        places.push(place);
        let rows: String = places.iter().map(|place| [place, "|5000\n"].concat()).collect();
        let page =
            shell.output_of(&format!("{compose} exec -T web wget -qO- http://127.0.0.1:8080/cgi-bin/rows?{place}"));
        assert_eq!(page, format!("{rows}{}\n", places.join(" ")));
    };

    shell.output_of(&format!("{docker_compose} up --detach --wait"));
    visit(docker_compose, "docker");
    let database = shell.output_of(&format!("docker inspect -f '{{{{(index .Mounts 0).Name}}}}' {name}-db-1"));
    let database = database.trim();

    // The refusal names the early pass.
    let refusal = shell.run("minictl compose up --import-volumes").expect_err("Docker still runs");
    let early_passes: Vec<&str> = refusal.lines().filter_map(|line| Some(line.split_once("ahead: ")?.1)).collect();
    assert!(refusal.contains("Docker still runs") && early_passes.len() == 2, "{refusal}");
    for command in early_passes {
        shell.output_of(command);
    }
    visit(docker_compose, "early");

    shell.output_of(&format!("{docker_compose} stop"));
    let checksum = format!("cd $(docker volume inspect -f '{{{{.Mountpoint}}}}' {database}); tar c . | md5sum");
    let before = shell.output_of(&checksum);
    let printed = shell.output_of("minictl compose up --import-volumes 2>&1");
    assert!(printed.contains(&format!("docker update --restart no {name}-db-1")), "{printed}");
    visit("minictl compose", "first");
    assert_eq!(shell.output_of(&checksum), before);

    let claim = shell.output_of(&format!("minictl get pvc -n {name} -o name | grep -o 'db-.*'"));
    let claim = claim.trim();
    shell.output_of(&format!("minictl volume move {claim} -n {name} --to b && minictl compose up"));
    let nodes = shell.output_of(&format!("minictl get pods -n {name} -o 'jsonpath={{.items[*].spec.nodeName}}'"));
    assert_eq!(nodes.trim(), "b a");
    visit("minictl compose", "second");

    let export = |claim: &str, volume: &str, flags: &str| {
        shell.output_of(&format!("minictl volume export {claim} -n {name} --to docker:{volume} {flags}"))
    };
    export(claim, database, "--replace --live");
    visit("minictl compose", "late");
    shell.output_of("minictl compose stop");
    export(claim, database, "");
    export("uploads", &format!("{name}_uploads"), "--replace");

    shell.output_of(&format!("{docker_compose} up --detach --wait"));
    visit(docker_compose, "back");

    cluster.local.stop().expect("taken down");
}
