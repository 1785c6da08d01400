import java.io.File;
import java.util.Collection;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.common.TopicPartition;

/** Ends the program if a partition has two owners or is lost. An owner holds an entry in a directory that the members share. */
record Owners(String directory) implements ConsumerRebalanceListener {
  @Override
  public void onPartitionsAssigned(Collection<TopicPartition> partitions) {
    partitions.forEach(it -> require(new File(directory, it.toString()).mkdir(), it + " has two owners"));
  }

  @Override
  public void onPartitionsRevoked(Collection<TopicPartition> partitions) {
    partitions.forEach(it -> require(new File(directory, it.toString()).delete(), it + " has no owner"));
  }

  @Override
  public void onPartitionsLost(Collection<TopicPartition> partitions) {
    require(partitions.isEmpty(), "the member was fenced, and lost " + partitions);
  }

  private static void require(boolean condition, String failure) {
    Client.check(condition ? null : new AssertionError(failure));
  }
}
