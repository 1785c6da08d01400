import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Future;
import org.apache.kafka.clients.consumer.ConsumerInterceptor;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerInterceptor;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArraySerializer;
import org.apache.kafka.common.utils.Exit;
import org.apache.kafka.tools.ConsumerPerformance;
import org.apache.kafka.tools.EndToEndLatency;
import org.apache.kafka.tools.ProducerPerformance;

/** The client of benches/apache_kafka. Runs each line of its input as a command, so that Kafka's tools stay warm in one JVM. */
public class Benchmark {
    private static final List<Long> latencies = new ArrayList<>();
    private static long sentAt;
    private static KafkaProducer<byte[], byte[]> producer;

    /** Times the records of EndToEndLatency, whose own percentiles are whole milliseconds. One record is in flight at a time. */
    public static class Stopwatch implements ProducerInterceptor<byte[], byte[]>, ConsumerInterceptor<byte[], byte[]> {
        @Override
        public ProducerRecord<byte[], byte[]> onSend(ProducerRecord<byte[], byte[]> record) {
            sentAt = System.nanoTime();
            return record;
        }

        @Override
        public ConsumerRecords<byte[], byte[]> onConsume(ConsumerRecords<byte[], byte[]> records) {
            if (!records.isEmpty()) latencies.add(System.nanoTime() - sentAt);
            return records;
        }

        @Override
        public void onCommit(Map<TopicPartition, OffsetAndMetadata> offsets) {}

        @Override
        public void configure(Map<String, ?> settings) {}

        @Override
        public void close() {}
    }

    private static void writeToEveryPartition(String topic, int partitions) throws Exception {
        List<Future<?>> writes = new ArrayList<>();
        for (int partition = 0; partition < partitions; partition++) {
            writes.add(producer.send(new ProducerRecord<>(topic, partition, null, new byte[100])));
        }
        for (Future<?> write : writes) write.get();
    }

    private static void run(String command, String[] arguments) throws Exception {
        switch (command) {
            case "produce" -> ProducerPerformance.main(arguments);
            case "consume" -> ConsumerPerformance.main(arguments);
            case "latency" -> {
                latencies.clear();
                EndToEndLatency.main(arguments);
                System.out.println(latencies);
            }
            case "connect" -> producer = new KafkaProducer<>(
                Map.of("bootstrap.servers", arguments[0], "acks", "all"), new ByteArraySerializer(), new ByteArraySerializer());
            case "write" -> writeToEveryPartition(arguments[0], Integer.parseInt(arguments[1]));
            case "disconnect" -> producer.close();
            default -> throw new IllegalArgumentException("unknown command " + command);
        }
    }

    public static void main(String[] arguments) throws Exception {
        Exit.setExitProcedure((status, message) -> {
            if (status != 0) System.exit(status);
        });
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line; (line = input.readLine()) != null; ) {
            String[] words = line.split(" ");
            run(words[0], Arrays.copyOfRange(words, 1, words.length));
            System.out.println("done");
        }
    }
}
