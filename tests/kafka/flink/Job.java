import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Comparator;
import java.util.Locale;
import org.apache.flink.api.common.eventtime.WatermarkStrategy;
import org.apache.flink.api.common.serialization.SimpleStringSchema;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.connector.base.DeliveryGuarantee;
import org.apache.flink.connector.kafka.sink.KafkaRecordSerializationSchema;
import org.apache.flink.connector.kafka.sink.KafkaSink;
import org.apache.flink.connector.kafka.sink.TransactionNamingStrategy;
import org.apache.flink.connector.kafka.source.KafkaSource;
import org.apache.flink.connector.kafka.source.enumerator.initializer.OffsetsInitializer;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;

/**
 * Copies `inputs` to `results` in upper case with Flink's exactly-once sink, in a local cluster, from the newest checkpoint.
 * The first argument is the strategy for transactional ids, and the settings go to Flink. With `since`, it starts at that time.
 */
final class Job {
  public static void main(String[] arguments) throws Exception {
    var config = new Configuration();
    Client.settings(arguments).forEach((name, value) -> config.setString(name, value.toString()));
    var checkpoints = Files.createDirectories(Path.of("checkpoints"));
    config.setString("execution.checkpointing.dir", checkpoints.toUri().toString());
    try (var files = Files.walk(checkpoints)) {
      files.filter(it -> it.endsWith("_metadata")).max(Comparator.comparingLong(it -> it.toFile().lastModified())).ifPresent(newest -> {
        config.setString("execution.state-recovery.path", newest.getParent().toUri().toString());
        System.out.println("recovering");
      });
    }
    var servers = config.getString("bootstrap.servers", null);
    var text = new SimpleStringSchema();
    var source = KafkaSource.<String>builder().setBootstrapServers(servers).setTopics("inputs").setGroupId("workers").setValueOnlyDeserializer(text);
    if (config.containsKey("since")) {
      source.setStartingOffsets(OffsetsInitializer.timestamp(Long.parseLong(config.getString("since", null))));
    }
    var sink = KafkaSink.<String>builder()
        .setBootstrapServers(servers)
        .setRecordSerializer(KafkaRecordSerializationSchema.builder().setTopic("results").setKeySerializationSchema(text).setValueSerializationSchema(text).build())
        .setDeliveryGuarantee(DeliveryGuarantee.EXACTLY_ONCE)
        .setTransactionalIdPrefix("job")
        .setTransactionNamingStrategy(TransactionNamingStrategy.valueOf(arguments[0]));
    var flink = StreamExecutionEnvironment.createLocalEnvironment(2, config);
    flink.fromSource(source.build(), WatermarkStrategy.noWatermarks(), "inputs").map(it -> it.toUpperCase(Locale.ROOT)).sinkTo(sink.build());
    flink.execute();
  }
}
