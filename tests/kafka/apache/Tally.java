import java.util.Locale;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.KeyValue;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.StreamsConfig;
import org.apache.kafka.streams.errors.StreamsUncaughtExceptionHandler.StreamThreadExceptionResponse;

/**
 * A Streams application that copies `inputs` to `results` in upper case, through a repartition and a store, until its input ends.
 * The key of a result counts the inputs with the same last character, so it shows state that was lost or updated twice.
 */
final class Tally {
  public static void main(String[] arguments) {
    var settings = Client.settings(arguments);
    settings.put("processing.guarantee", "exactly_once_v2");
    settings.put("statestore.cache.max.bytes", 0);
    settings.put("default.key.serde", Serdes.StringSerde.class);
    settings.put("default.value.serde", Serdes.StringSerde.class);
    var builder = new StreamsBuilder();
    builder.<String, String>stream("inputs")
        .groupBy((key, input) -> input.substring(input.length() - 1))
        .aggregate(() -> "0", (last, input, state) -> (Integer.parseInt(state.split(" ")[0]) + 1) + " " + input)
        .toStream()
        .map((last, state) -> KeyValue.pair(state.split(" ")[0], state.split(" ")[1].toUpperCase(Locale.ROOT)))
        .to("results");
    try (var streams = new KafkaStreams(builder.build(), new StreamsConfig(settings))) {
      streams.setUncaughtExceptionHandler(error -> StreamThreadExceptionResponse.REPLACE_THREAD);
      streams.setStateListener((state, before) -> System.out.println(state));
      streams.start();
      Client.input().count();
    }
  }
}
