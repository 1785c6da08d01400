import java.lang.reflect.Field;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.stream.Stream;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** The action `transact` of suites/drivers.py, with further commands for admin calls and for resuming a transaction. */
final class Transactions {
  private final Map<String, Object> settings;
  private final String topic;
  private final KafkaProducer<String, String> producer;
  private KafkaConsumer<String, String> consumer;

  Transactions(Map<String, Object> settings, String topic) {
    this.settings = settings;
    this.topic = topic;
    producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
  }

  void run() {
    Client.input().forEach(line -> {
      try {
        System.out.println(execute(line.split(" ")));
      } catch (Exception error) {
        System.out.println("error " + error);
      }
    });
  }

  private Object execute(String[] words) throws Exception {
    switch (words[0]) {
      case "init" -> producer.initTransactions();
      case "begin" -> producer.beginTransaction();
      case "commit" -> producer.commitTransaction();
      case "abort" -> producer.abortTransaction();
      case "take" -> take();
      case "resume" -> resume(Long.parseLong(words[1]), Short.parseShort(words[2]));
      case "send" -> {
        return producer.send(new ProducerRecord<>(topic, Integer.valueOf(words[1]), null, words[2])).get().offset();
      }
      default -> {
        return administer(words[0]);
      }
    }
    return "ok";
  }

  private void take() {
    if (consumer == null) {
      settings.putAll(Map.of("auto.offset.reset", "earliest", "enable.auto.commit", false, "max.poll.records", 1));
      consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
      consumer.subscribe(List.of("inputs"));
    }
    var record = consumer.poll(Duration.ofMinutes(3)).iterator().next();
    var offsets = Map.of(new TopicPartition(record.topic(), record.partition()), new OffsetAndMetadata(record.offset() + 1));
    producer.sendOffsetsToTransaction(offsets, consumer.groupMetadata());
  }

  /** Takes over a transaction without InitProducerId, which would abort it. The client has no API for that, so Flink uses reflection too. */
  private void resume(long id, short epoch) throws ReflectiveOperationException {
    var manager = field(producer, "transactionManager").get(producer);
    var identity = field(manager, "producerIdAndEpoch");
    identity.set(manager, identity.getType().getConstructor(long.class, short.class).newInstance(id, epoch));
    var state = field(manager, "currentState");
    state.set(manager, Stream.of(state.getType().getEnumConstants()).filter(it -> it.toString().equals("IN_TRANSACTION")).findAny().orElseThrow());
    field(manager, "transactionStarted").set(manager, true);
  }

  private static Field field(Object owner, String name) throws NoSuchFieldException {
    var field = owner.getClass().getDeclaredField(name);
    field.setAccessible(true);
    return field;
  }

  private Object administer(String command) throws Exception {
    var id = (String) settings.get("transactional.id");
    var partition = new TopicPartition(topic, 0);
    try (var admin = Admin.create(settings)) {
      return switch (command) {
        case "list" -> admin.listTransactions().all().get().stream().map(it -> it.transactionalId() + " " + it.producerId() + " " + it.state()).toList();
        case "describe" -> {
          var it = admin.describeTransactions(List.of(id)).description(id).get();
          yield it.producerId() + " " + it.producerEpoch() + " " + it.state() + " " + it.transactionTimeoutMs() + " " + it.topicPartitions();
        }
        case "producers" -> admin.describeProducers(List.of(partition)).partitionResult(partition).get().activeProducers().stream()
            .map(it -> it.producerId() + " from " + it.currentTransactionStartOffset().orElse(-1)).toList();
        case "fence" -> admin.fenceProducers(List.of(id)).producerId(id).get();
        default -> throw new IllegalArgumentException(command);
      };
    }
  }
}
