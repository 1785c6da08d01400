package main

import (
	"fmt"
	"log"
	"strings"

	"github.com/IBM/sarama"
)

func saramaConfig() *sarama.Config {
	sarama.Logger = log.Default()
	config := sarama.NewConfig()
	config.Producer.Return.Successes = true
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	config.RackID = settings["client.rack"]
	if config.Net.TLS.Config = trust(); config.Net.TLS.Config != nil {
		config.Net.TLS.Enable, config.Net.SASL.Enable = true, true
		config.Net.SASL.User, config.Net.SASL.Password = settings["user"], settings["password"]
	}
	if settings["acks"] == "all" {
		config.Producer.RequiredAcks, config.Producer.Retry.Max = sarama.WaitForAll, 1000
	}
	if version := settings["version"]; version != "" {
		config.Version = must(sarama.ParseKafkaVersion(version))
	}
	config.ApiVersionsRequest = settings["negotiate"] != "false"
	return config
}

func saramaProduce(topic string) {
	producer := must(sarama.NewSyncProducer(brokers, saramaConfig()))
	for line := range input {
		content, headers := sarama.ByteEncoder(line), []sarama.RecordHeader{{Key: []byte("source"), Value: []byte("test")}}
		_, _, err := producer.SendMessage(&sarama.ProducerMessage{Topic: topic, Key: content, Value: content, Headers: headers})
		fmt.Printf("%s\n", must(line, err))
	}
	check(producer.Close())
}

type printer struct{}

func (printer) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (printer) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (printer) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for message := range claim.Messages() {
		fmt.Printf("%s\n", message.Value)
		session.MarkMessage(message, "")
	}
	return nil
}

func saramaConsume(topics string) {
	group := must(sarama.NewConsumerGroup(brokers, settings["group.id"], saramaConfig()))
	for running := untilEndOfInput(); running.Err() == nil; {
		log.Print("the session ended: ", group.Consume(running, strings.Split(topics, ","), printer{}))
	}
	check(group.Close())
}

func saramaAdminister(topic string) {
	client := must(sarama.NewClient(brokers, saramaConfig()))
	admin := must(sarama.NewClusterAdminFromClient(client))
	check(admin.CreateTopic("created", &sarama.TopicDetail{NumPartitions: 2, ReplicationFactor: 1}, false))
	check(admin.CreatePartitions("created", 3, nil, false))
	change := map[string]sarama.IncrementalAlterConfigsEntry{"retention.ms": {Value: new("7200000")}}
	check(admin.IncrementalAlterConfig(sarama.TopicResource, "created", change, false))
	created := must(admin.ListTopics())["created"]
	fmt.Println("partitions", created.NumPartitions)
	fmt.Println("retention", *created.ConfigEntries["retention.ms"])
	fmt.Println("reassignments", len(must(admin.ListPartitionReassignments("created", []int32{0}))))
	check(admin.DeleteTopic("created"))

	for _, offset := range []int64{2, sarama.OffsetOldest, sarama.OffsetNewest} {
		offsets := must(sarama.NewOffsetManagerFromClient("readers", client))
		partition := must(offsets.ManagePartition(topic, 0))
		// One moves only forwards, and the other only backwards.
		partition.MarkOffset(offset, "")
		partition.ResetOffset(offset, "")
		check(offsets.Close())
		fmt.Println("committed", must(admin.ListConsumerGroupOffsets("readers", map[string][]int32{topic: {0}})).GetBlock(topic, 0).Offset)
	}
	check(admin.Close())
}
