"""Starts Kafka Connect, Debezium and Apicurio Registry from Maven, and MySQL and PostgreSQL from conda-forge."""

import getpass
import os
import shutil
import signal
from pathlib import Path

import apache_kafka
import cache
import pg8000.dbapi
import pymysql
from migration import Migration, request
from ports import free_port

FILE_CONNECTORS = f"org.apache.kafka:connect-file:{apache_kafka.VERSION}"
DEBEZIUM = "io.debezium:debezium-connector-mysql:3.2.0.Final:tar.gz:plugin"
DEBEZIUM_POSTGRES = DEBEZIUM.replace("mysql", "postgres")
APICURIO = "io.apicurio:apicurio-registry-app:2.3.1.Final:tar.gz:all"
MYSQL = "mysql-server=8.4"
POSTGRES = "postgresql=17"


def from_maven(artifact: str) -> Path:
    def fill(folder: Path) -> None:
        goal = ["dependency:copy", f"-Dartifact={artifact}", "-DoutputDirectory=."]
        cache.output_of(folder, "mvn", "-q", "-B", *goal, fix="install a JDK and Maven")
        for archive in folder.glob("*.tar.gz"):
            cache.output_of(folder, "tar", "xzf", archive, fix="install tar")
            archive.unlink()

    return cache.part(artifact.split(":")[1], artifact, fill)


def from_conda(package: str, folder: Path) -> None:
    create = ["create", "-q", "-y", "-c", "conda-forge", package, "-p", folder / "home"]
    cache.output_of(folder, "micromamba", *create, fix="install micromamba")


def start_worker(test: Migration, name: str, plugin: str, exactly_once: str = "disabled") -> str:
    """Starts a worker on the cluster `name`, and returns its URL without waiting for it."""
    url = f"http://127.0.0.1:{free_port()}"
    settings = {
        "bootstrap.servers": test.bootstrap[name],
        "group.id": "connect",
        "listeners": url,
        "plugin.path": from_maven(plugin),
        "plugin.discovery": "service_load",
        "key.converter": "org.apache.kafka.connect.storage.StringConverter",
        "value.converter": "org.apache.kafka.connect.storage.StringConverter",
        "exactly.once.source.support": exactly_once,
        "offset.storage.partitions": 1,
        "status.storage.partitions": 1,
        **{f"{kind}.storage.topic": f"connect-{kind}" for kind in ["offset", "config", "status"]},
    }
    file = test.folder / f"{name}.properties"
    file.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
    main_class = "org.apache.kafka.connect.cli.ConnectDistributed"
    test.start(f"{name}-worker", apache_kafka.script("run-class"), main_class, file)
    return url


def start_workers(test: Migration, plugin: str, exactly_once: str = "disabled") -> dict[str, str]:
    """Starts a worker on each cluster, and the linking service. Returns the URL of each worker."""
    urls = {name: start_worker(test, name, plugin, exactly_once) for name in test.bootstrap}
    test.serve(lambda name: {"connect": {"main": {"url": urls[name]}}})
    test.until("the workers", lambda: all(request(f"{url}/health") for url in urls.values()))
    return urls


def start_mysql(test: Migration) -> pymysql.Connection:
    mysqld = cache.part("mysql", MYSQL, lambda folder: from_conda(MYSQL, folder)) / "home/bin/mysqld"
    server = [mysqld, "--no-defaults", f"--user={getpass.getuser()}", f"--datadir={test.folder}/mysql"]
    server += ["--performance-schema=OFF", "--default-time-zone=+00:00"]
    cache.output_of(test.folder, *server, "--initialize-insecure", fix="check the space in the temporary folder")
    port = free_port()
    test.start("mysql", *server, "--bind-address=127.0.0.1", f"--port={port}", "--socket=socket", "--mysqlx=OFF")
    test.until("MySQL", lambda: "ready for connections" in (test.folder / "mysql.log").read_text())
    return test.enterContext(pymysql.connect(host="127.0.0.1", port=port, user="root", autocommit=True))


def start_postgres(test: Migration, port: int) -> pg8000.dbapi.Connection:
    # PostgreSQL runs only as an unprivileged user, who cannot read the test cache of root.
    from_conda(POSTGRES, test.folder)
    home, data, as_user = test.folder / "home", test.folder / "postgres", []
    data.mkdir()
    if os.geteuid() == 0:
        test.folder.chmod(0o755)
        shutil.chown(data, "nobody")
        as_user = ["setpriv", "--reuid=nobody", "--regid=65534", "--clear-groups"]
    create = [home / "bin/initdb", "--no-sync", "--no-locale", "--encoding=UTF8", "--username=postgres", data]
    cache.output_of(test.folder, *as_user, *create, fix="check the space in the temporary folder")
    options = ["-D", data, "-h", "127.0.0.1", f"--port={port}", "--unix-socket-directories=", "--wal-level=logical"]
    test.start("postgres", *as_user, home / "bin/postgres", *options)
    # A killed server would leave its shared memory behind.
    test.addCleanup(test.processes["postgres"].wait)
    test.addCleanup(test.processes["postgres"].send_signal, signal.SIGQUIT)
    test.until("PostgreSQL", lambda: "ready to accept connections" in (test.folder / "postgres.log").read_text())
    connection = test.enterContext(pg8000.dbapi.connect("postgres", host="127.0.0.1", port=port))
    connection.autocommit = True
    return connection


def start_registries(test: Migration) -> dict[str, str]:
    """Starts an Apicurio Registry for each cluster, and the linking service. Returns the URLs of their APIs."""
    jar, urls = next(from_maven(APICURIO).glob("*-runner.jar")), {}
    for name in test.bootstrap:
        port = free_port()
        listener = ["-Dquarkus.http.host=127.0.0.1", f"-Dquarkus.http.port={port}"]
        test.start(f"{name}-registry", "java", *apache_kafka.JVM.split(), *listener, "-jar", jar)
        urls[name] = f"http://127.0.0.1:{port}/apis"
    test.serve(lambda name: {"schema_registry": {"url": f"{urls[name]}/ccompat/v6"}})
    test.until("the registries", lambda: all(request(f"{url}/ccompat/v6/subjects") == [] for url in urls.values()))
    return urls
