import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.time.OffsetDateTime;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import org.apache.hadoop.conf.Configuration;
import org.apache.iceberg.DataFiles;
import org.apache.iceberg.FileScanTask;
import org.apache.iceberg.PartitionKey;
import org.apache.iceberg.RewriteFiles;
import org.apache.iceberg.Table;
import org.apache.iceberg.catalog.TableIdentifier;
import org.apache.iceberg.data.IcebergGenerics;
import org.apache.iceberg.data.InternalRecordWrapper;
import org.apache.iceberg.data.Record;
import org.apache.iceberg.data.parquet.GenericParquetWriter;
import org.apache.iceberg.expressions.Expressions;
import org.apache.iceberg.hadoop.HadoopTables;
import org.apache.iceberg.io.DataWriter;
import org.apache.iceberg.jdbc.JdbcCatalog;
import org.apache.iceberg.parquet.Parquet;
import org.apache.iceberg.rest.RESTCatalog;
import org.apache.iceberg.rest.RESTCatalogAdapter;
import org.apache.iceberg.rest.RESTCatalogServlet;
import org.eclipse.jetty.ee10.servlet.ServletContextHandler;
import org.eclipse.jetty.ee10.servlet.ServletHolder;
import org.eclipse.jetty.server.Server;

/** Iceberg's Java library as a reader, a second writer and a REST catalog. Each request and response is a line of JSON. */
public class Outsider {
    private static final Configuration HADOOP = new Configuration();
    private static final Map<String, RESTCatalog> CATALOGS = new HashMap<>();

    public static void main(String[] arguments) {
        // The default file system writes a checksum file beside each file, which an object store does not.
        HADOOP.set("fs.file.impl", "org.apache.hadoop.fs.RawLocalFileSystem");
        ObjectMapper json = new ObjectMapper();
        try (var input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8))) {
            for (String line; (line = input.readLine()) != null; ) {
                System.out.write(json.writeValueAsBytes(execute(json.readValue(line, String[].class))));
                System.out.println();
            }
        } catch (Throwable error) {
            error.printStackTrace();
            System.exit(1);
        }
        System.exit(0);
    }

    private static Object execute(String[] request) throws Exception {
        if (request[0].equals("serve")) {
            return serve(request[1]);
        }
        Table table = request[1].isEmpty()
                ? new HadoopTables(HADOOP).load(request[2])
                : CATALOGS.computeIfAbsent(request[1], Outsider::connect).loadTable(TableIdentifier.parse(request[2]));
        switch (request[0]) {
            case "read" -> {
                return plain(rows(table));
            }
            case "rewrite" -> rewrite(table, rows(table));
            case "corrupt" -> {
                List<Record> rows = rows(table);
                rows.set(0, rows.get(1));
                rows.get(2).setField("country", "Atlantis");
                rewrite(table, rows);
            }
            case "misplace" -> misplace(table);
            case "delete" -> {
                table.newDelete().deleteFromRowFilter(Expressions.alwaysTrue()).commit();
                table.expireSnapshots().expireOlderThan(Long.MAX_VALUE).retainLast(1).commit();
            }
            case "tag" -> table.manageSnapshots().createTag("training", table.currentSnapshot().snapshotId()).commit();
            case "rollback" -> table.manageSnapshots().rollbackTo(table.snapshot("training").snapshotId()).commit();
            case "untag" -> table.manageSnapshots().removeTag("training").commit();
            default -> throw new IllegalArgumentException(request[0]);
        }
        return null;
    }

    private static String serve(String folder) throws Exception {
        JdbcCatalog backend = new JdbcCatalog();
        backend.setConf(HADOOP);
        String database = "jdbc:sqlite:" + folder + ".db";
        backend.initialize("rest", Map.of("uri", database, "warehouse", "file://" + folder, "clients", "1"));
        ServletContextHandler context = new ServletContextHandler();
        context.addServlet(new ServletHolder(new RESTCatalogServlet(new RESTCatalogAdapter(backend))), "/*");
        Server server = new Server(new InetSocketAddress(InetAddress.getLoopbackAddress(), 0));
        server.setHandler(context);
        server.start();
        return "http://127.0.0.1:" + server.getURI().getPort();
    }

    private static RESTCatalog connect(String url) {
        RESTCatalog catalog = new RESTCatalog();
        catalog.setConf(HADOOP);
        catalog.initialize("lake", Map.of("uri", url, "warehouse", "lake"));
        return catalog;
    }

    private static List<Record> rows(Table table) throws Exception {
        List<Record> rows = new ArrayList<>();
        try (var scan = IcebergGenerics.read(table).build()) {
            scan.forEach(rows::add);
        }
        return rows;
    }

    /** Replaces every file, reverses the rows, and expires all of Towpath's snapshots. */
    private static void rewrite(Table table, List<Record> rows) throws Exception {
        RewriteFiles rewrite = table.newRewrite().validateFromSnapshot(table.currentSnapshot().snapshotId());
        try (var tasks = table.newScan().planFiles()) {
            for (FileScanTask task : tasks) {
                rewrite.deleteFile(task.file());
            }
        }
        Map<PartitionKey, DataWriter<Record>> writers = new HashMap<>();
        InternalRecordWrapper internal = new InternalRecordWrapper(table.schema().asStruct());
        PartitionKey key = new PartitionKey(table.spec(), table.schema());
        for (int index = rows.size() - 1; index >= 0; index--) {
            key.partition(internal.wrap(rows.get(index)));
            if (!writers.containsKey(key)) {
                var file = table.io().newOutputFile(table.locationProvider().newDataLocation(UUID.randomUUID() + ".parquet"));
                var writer = Parquet.writeData(file).forTable(table).withPartition(key.copy());
                writers.put(key.copy(), writer.createWriterFunc(GenericParquetWriter::create).build());
            }
            writers.get(key).write(rows.get(index));
        }
        for (DataWriter<Record> writer : writers.values()) {
            writer.close();
            rewrite.addFile(writer.toDataFile());
        }
        rewrite.commit();
        table.rewriteManifests().clusterBy(file -> "all").commit();
        table.expireSnapshots().expireOlderThan(Long.MAX_VALUE).retainLast(1).commit();
    }

    /** Assigns a data file to another day. */
    private static void misplace(Table table) throws Exception {
        try (var tasks = table.newScan().planFiles()) {
            var file = tasks.iterator().next().file();
            PartitionKey day = new PartitionKey(table.spec(), table.schema());
            day.set(0, 1);
            table.newDelete().deleteFile(file).commit();
            table.newAppend().appendFile(DataFiles.builder(table.spec()).copy(file).withPartition(day).build()).commit();
        }
    }

    private static Object plain(Object value) {
        if (value instanceof Record record) {
            Map<String, Object> fields = new HashMap<>();
            // With position deletes, the reader adds the metadata column `_pos`.
            record.struct().fields().stream().filter(field -> !field.name().equals("_pos"))
                    .forEach(field -> fields.put(field.name(), plain(record.getField(field.name()))));
            return fields;
        } else if (value instanceof List<?> list) {
            return list.stream().map(Outsider::plain).toList();
        } else if (value instanceof ByteBuffer bytes) {
            return StandardCharsets.ISO_8859_1.decode(bytes.duplicate()).toString();
        } else if (value instanceof OffsetDateTime time) {
            return time.toInstant().toEpochMilli();
        }
        return value;
    }
}
