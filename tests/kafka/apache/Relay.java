import java.util.Locale;
import java.util.Map;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.springframework.kafka.core.DefaultKafkaConsumerFactory;
import org.springframework.kafka.core.DefaultKafkaProducerFactory;
import org.springframework.kafka.core.KafkaTemplate;
import org.springframework.kafka.event.ConsumerStoppedEvent;
import org.springframework.kafka.listener.BatchMessageListener;
import org.springframework.kafka.listener.ContainerProperties;
import org.springframework.kafka.listener.DefaultAfterRollbackProcessor;
import org.springframework.kafka.listener.KafkaMessageListenerContainer;
import org.springframework.kafka.transaction.KafkaTransactionManager;
import org.springframework.util.backoff.FixedBackOff;

/** Copies `inputs` to `results` in upper case with Spring's transaction manager. Every tenth batch fails after its results were sent. */
final class Relay {
  public static void main(String[] arguments) {
    var settings = Client.settings(arguments);
    settings.putAll(Map.of("auto.offset.reset", "earliest", "isolation.level", "read_committed"));
    var producers = new DefaultKafkaProducerFactory<>(settings, new StringSerializer(), new StringSerializer());
    var template = new KafkaTemplate<>(producers);
    var batches = new AtomicInteger();
    var properties = new ContainerProperties("inputs");
    properties.setKafkaAwareTransactionManager(new KafkaTransactionManager<>(producers));
    properties.setMessageListener((BatchMessageListener<String, String>) records -> {
      records.forEach(it -> template.send("results", it.key(), it.value().toUpperCase(Locale.ROOT)));
      if (batches.incrementAndGet() % 10 == 0) {
        template.flush();
        System.out.println("rolling back");
        throw new IllegalStateException("try again");
      }
    });
    // A container that went on after a transaction's timeout would skip its inputs. A restart goes back to the committed offsets.
    properties.setStopContainerWhenFenced(true);
    var consumers = new DefaultKafkaConsumerFactory<>(settings, new StringDeserializer(), new StringDeserializer());
    var container = new KafkaMessageListenerContainer<>(consumers, properties);
    container.setAfterRollbackProcessor(new DefaultAfterRollbackProcessor<>(new FixedBackOff(100, FixedBackOff.UNLIMITED_ATTEMPTS)));
    container.setApplicationEventPublisher(event -> {
      if (event instanceof ConsumerStoppedEvent stopped && stopped.getReason() == ConsumerStoppedEvent.Reason.FENCED) {
        new Thread(container::start).start();
      }
    });
    container.start();
    Client.input().count();
    container.stop();
  }
}
