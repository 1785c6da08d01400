import java.time.Duration;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StoreQueryParameters;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.StreamsConfig;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.state.QueryableStoreTypes;

/** A Streams application that loads the topic "prices" into a GlobalKTable, prints its values and ends. */
final class Prices {
  public static void main(String[] arguments) {
    var settings = Client.settings(arguments);
    settings.put("application.id", "prices");
    settings.put("default.key.serde", Serdes.StringSerde.class);
    settings.put("default.value.serde", Serdes.StringSerde.class);
    var builder = new StreamsBuilder();
    builder.globalTable("prices", Materialized.as("all"));
    var streams = new KafkaStreams(builder.build(), new StreamsConfig(settings));
    // Returns once the table has reached the end offsets.
    streams.start();
    try (var rows = streams.store(StoreQueryParameters.fromNameAndType("all", QueryableStoreTypes.keyValueStore())).all()) {
      rows.forEachRemaining(row -> System.out.println(row.value));
    }
    streams.close(Duration.ofSeconds(10));
  }
}
