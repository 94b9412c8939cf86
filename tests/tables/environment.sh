# shellcheck shell=bash
# Sourced by the tests of tables and connectors and by the benchmark, in the repository's folder.
. tests/python_with.sh

# tables_python ARGUMENT...: replaces the shell with a Python that has the readers, the database clients and the test modules.
tables_python() {
    local python
    python=$(python_with confluent-kafka==2.16.2 pyiceberg==0.12.0 pyarrow==27.0.0 duckdb==1.5.5 \
        duckdb-extension-{avro,httpfs,iceberg}==1.5.5 pg8000==1.31.2 pymysql==1.1.1)/python
    PYTHONPATH=$PYTHONPATH:tests/interop:tests/connect:tests/tables exec "$python" -B "$@"
}
