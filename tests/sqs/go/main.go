// Uses the AWS SDK for Go, which also verifies the MD5 sums of bodies. See ../sdks.py.
package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/aws/ratelimit"
	"github.com/aws/aws-sdk-go-v2/aws/retry"
	"github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"
)

var ctx = context.Background()

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func receive(client *sqs.Client, url *string) []types.Message {
	return must(client.ReceiveMessage(ctx, &sqs.ReceiveMessageInput{
		QueueUrl: url, WaitTimeSeconds: 20, MaxNumberOfMessages: 10, MessageAttributeNames: []string{"All"},
		MessageSystemAttributeNames: []types.MessageSystemAttributeName{"All"},
	})).Messages
}

func tour(client *sqs.Client) {
	url := must(client.CreateQueue(ctx, &sqs.CreateQueueInput{QueueName: new("tour")})).QueueUrl
	attributes := map[string]types.MessageAttributeValue{"raw": {DataType: new("Binary"), BinaryValue: []byte{0, 255}}}
	sent := must(client.SendMessageBatch(ctx, &sqs.SendMessageBatchInput{QueueUrl: url, Entries: []types.SendMessageBatchRequestEntry{
		{Id: new("good"), MessageBody: new("<tea> 🍵"), MessageAttributes: attributes},
		{Id: new("bad"), MessageBody: new("\x00")},
	}}))
	fmt.Println("sent", *sent.Successful[0].Id, "failed", *sent.Failed[0].Id)
	must(client.ChangeMessageVisibility(ctx, &sqs.ChangeMessageVisibilityInput{QueueUrl: url, ReceiptHandle: receive(client, url)[0].ReceiptHandle}))
	message := receive(client, url)[0]
	fmt.Printf("%s %x %s\n", *message.Body, message.MessageAttributes["raw"].BinaryValue, message.Attributes["ApproximateReceiveCount"])
	must(client.DeleteMessage(ctx, &sqs.DeleteMessageInput{QueueUrl: url, ReceiptHandle: message.ReceiptHandle}))
	must(client.DeleteQueue(ctx, &sqs.DeleteQueueInput{QueueUrl: url}))
	_, err := client.GetQueueUrl(ctx, &sqs.GetQueueUrlInput{QueueName: new("tour")})
	if _, ok := errors.AsType[*types.QueueDoesNotExist](err); ok {
		fmt.Println("no queue")
	}
}

// Sends each line of the input, with its last character as the group, and prints it once it is acknowledged.
func produce(client *sqs.Client, url *string) {
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		line := lines.Text()
		must(client.SendMessage(ctx, &sqs.SendMessageInput{QueueUrl: url, MessageBody: &line, MessageGroupId: new(line[len(line)-1:])}))
		fmt.Println(line)
	}
}

func consume(client *sqs.Client, url *string) {
	for {
		for _, message := range receive(client, url) {
			fmt.Println(*message.Body)
			must(client.DeleteMessage(ctx, &sqs.DeleteMessageInput{QueueUrl: url, ReceiptHandle: message.ReceiptHandle}))
		}
	}
}

func main() {
	client := sqs.New(sqs.Options{
		BaseEndpoint: &os.Args[1],
		Region:       "us-east-1",
		Credentials: aws.CredentialsProviderFunc(func(context.Context) (aws.Credentials, error) {
			return aws.Credentials{AccessKeyID: os.Args[2], SecretAccessKey: os.Args[3]}, nil
		}),
		// The default of three attempts can end before an election does. The SDK still decides which errors to retry.
		Retryer: retry.NewStandard(func(options *retry.StandardOptions) {
			options.MaxAttempts, options.MaxBackoff, options.RateLimiter = 100, time.Second, ratelimit.None
		}),
	})
	switch os.Args[4] {
	case "tour":
		tour(client)
	case "produce":
		produce(client, &os.Args[5])
	case "consume":
		consume(client, &os.Args[5])
	}
}
