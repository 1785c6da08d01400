import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.stream.Stream;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.admin.NewPartitions;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.admin.OffsetSpec;
import org.apache.kafka.clients.admin.RecordsToDelete;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** The Java client, with the command line that suites/drivers.py describes. */
final class Client {
  public static void main(String[] arguments) throws Exception {
    var settings = settings(arguments);
    switch (arguments[0]) {
      case "produce" -> produce(settings, arguments[1]);
      case "consume" -> consume(settings, arguments[1]);
      case "admin" -> administer(settings, arguments[1]);
      case "transact" -> new Transactions(settings, arguments[1]).run();
      default -> throw new IllegalArgumentException(arguments[0]);
    }
  }

  /** The arguments of the form NAME=VALUE. */
  static Map<String, Object> settings(String[] arguments) {
    var settings = new HashMap<String, Object>();
    Stream.of(arguments).map(it -> it.split("=", 2)).filter(it -> it.length == 2).forEach(it -> settings.put(it[0], it[1]));
    return settings;
  }

  static Stream<String> input() {
    return new BufferedReader(new InputStreamReader(System.in, UTF_8)).lines();
  }

  /** Ends the program from any thread if there is an error. */
  static void check(Throwable error) {
    if (error != null) {
      error.printStackTrace();
      Runtime.getRuntime().halt(1);
    }
  }

  private static void produce(Map<String, Object> settings, String topic) {
    try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
      input().forEach(line -> {
        var record = new ProducerRecord<>(topic, line, line);
        record.headers().add("source", "test".getBytes(UTF_8));
        producer.send(record, (metadata, error) -> {
          check(error);
          System.out.println(line);
        });
      });
    }
  }

  private static void consume(Map<String, Object> settings, String topics) {
    settings.putIfAbsent("auto.offset.reset", "earliest");
    var end = CompletableFuture.supplyAsync(() -> input().count(), task -> {
      var thread = new Thread(task);
      thread.setDaemon(true);
      thread.start();
    });
    try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
      var names = List.of(topics.split(","));
      if (settings.get("owners") instanceof String directory) {
        consumer.subscribe(names, new Owners(directory));
      } else if (settings.get("partition") instanceof String partition) {
        consumer.assign(List.of(new TopicPartition(topics, Integer.parseInt(partition))));
      } else {
        consumer.subscribe(names);
      }
      while (!end.isDone()) {
        consumer.poll(Duration.ofMillis(100)).forEach(record -> System.out.println(record.value()));
      }
    }
  }

  private static void administer(Map<String, Object> settings, String topic) throws Exception {
    try (var admin = Admin.create(settings)) {
      var created = List.of(new NewTopic("created", 2, (short) 1).configs(Map.of("retention.ms", "3600000")));
      admin.createTopics(created).all().get();
      try {
        admin.createTopics(created).all().get();
      } catch (ExecutionException error) {
        System.out.println("again " + error.getCause().getClass().getSimpleName());
      }
      admin.createPartitions(Map.of("created", NewPartitions.increaseTo(3))).all().get();
      System.out.println("partitions " + admin.describeTopics(List.of("created")).allTopicNames().get().get("created").partitions().size());
      var resource = new ConfigResource(ConfigResource.Type.TOPIC, "created");
      var change = new AlterConfigOp(new ConfigEntry("retention.ms", "7200000"), AlterConfigOp.OpType.SET);
      admin.incrementalAlterConfigs(Map.of(resource, List.of(change))).all().get();
      System.out.println("retention " + admin.describeConfigs(List.of(resource)).all().get().get(resource).get("retention.ms").value());
      admin.deleteTopics(List.of("created")).all().get();

      var partition = new TopicPartition(topic, 0);
      admin.alterConsumerGroupOffsets("readers", Map.of(partition, new OffsetAndMetadata(2))).all().get();
      System.out.println("committed " + admin.listConsumerGroupOffsets("readers").partitionsToOffsetAndMetadata().get().get(partition).offset());
      System.out.println("members " + admin.describeConsumerGroups(List.of("readers")).all().get().get("readers").members().size());
      admin.deleteConsumerGroups(List.of("readers")).all().get();
      admin.deleteRecords(Map.of(partition, RecordsToDelete.beforeOffset(1))).all().get();
      for (var spec : List.of(OffsetSpec.earliest(), OffsetSpec.maxTimestamp(), OffsetSpec.latest())) {
        System.out.println("offset " + admin.listOffsets(Map.of(partition, spec)).partitionResult(partition).get().offset());
      }
    }
  }
}
