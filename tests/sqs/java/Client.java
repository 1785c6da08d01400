import java.net.URI;
import java.util.HexFormat;
import java.util.Map;
import software.amazon.awssdk.auth.credentials.AwsBasicCredentials;
import software.amazon.awssdk.auth.credentials.StaticCredentialsProvider;
import software.amazon.awssdk.core.SdkBytes;
import software.amazon.awssdk.regions.Region;
import software.amazon.awssdk.services.sqs.SqsClient;
import software.amazon.awssdk.services.sqs.model.Message;
import software.amazon.awssdk.services.sqs.model.MessageAttributeValue;
import software.amazon.awssdk.services.sqs.model.QueueDoesNotExistException;
import software.amazon.awssdk.services.sqs.model.SendMessageBatchRequestEntry;

/** Uses the AWS SDK for Java, which also verifies the MD5 sums of bodies and attributes. See ../sdks.py. */
final class Client {
    public static void main(String[] args) {
        var key = StaticCredentialsProvider.create(AwsBasicCredentials.create(args[1], args[2]));
        try (var sqs = SqsClient.builder().endpointOverride(URI.create(args[0])).region(Region.US_EAST_1).credentialsProvider(key).build()) {
            tour(sqs);
        }
    }

    static Message receive(SqsClient sqs, String url) {
        return sqs.receiveMessage(it -> it.queueUrl(url).waitTimeSeconds(20).messageAttributeNames("All").messageSystemAttributeNamesWithStrings("All"))
            .messages().get(0);
    }

    static void tour(SqsClient sqs) {
        var url = sqs.createQueue(it -> it.queueName("tour")).queueUrl();
        var attributes = Map.of(
            "raw", MessageAttributeValue.builder().dataType("Binary").binaryValue(SdkBytes.fromByteArray(new byte[] {0, -1})).build(),
            "Size", MessageAttributeValue.builder().dataType("Number.java.lang.Long").stringValue("7").build(),
            "city", MessageAttributeValue.builder().dataType("String").stringValue("Zürich").build());
        var sent = sqs.sendMessageBatch(it -> it.queueUrl(url).entries(
            SendMessageBatchRequestEntry.builder().id("good").messageBody("<tea> 🍵").messageAttributes(attributes).build(),
            SendMessageBatchRequestEntry.builder().id("bad").messageBody("\0").build()));
        System.out.println("sent " + sent.successful().get(0).id() + " failed " + sent.failed().get(0).id());
        sqs.changeMessageVisibility(it -> it.queueUrl(url).receiptHandle(receive(sqs, url).receiptHandle()).visibilityTimeout(0));
        var message = receive(sqs, url);
        var raw = HexFormat.of().formatHex(message.messageAttributes().get("raw").binaryValue().asByteArray());
        System.out.println(message.body() + " " + raw + " " + message.attributesAsStrings().get("ApproximateReceiveCount"));
        sqs.deleteMessage(it -> it.queueUrl(url).receiptHandle(message.receiptHandle()));
        sqs.deleteQueue(it -> it.queueUrl(url));
        try {
            sqs.getQueueUrl(it -> it.queueName("tour"));
        } catch (QueueDoesNotExistException expected) {
            System.out.println("no queue");
        }
    }
}
