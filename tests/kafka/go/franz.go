package main

import (
	"errors"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

func franz(options ...kgo.Opt) *kgo.Client {
	return must(kgo.NewClient(franzOptions(options...)...))
}

func franzOptions(options ...kgo.Opt) []kgo.Opt {
	options = append(options, kgo.SeedBrokers(brokers...), kgo.WithLogger(kgo.BasicLogger(os.Stderr, kgo.LogLevelInfo, nil)))
	if config := trust(); config != nil {
		login := scram.Auth{User: settings["user"], Pass: settings["password"]}
		options = append(options, kgo.DialTLSConfig(config), kgo.SASL(login.AsSha256Mechanism()))
	}
	return options
}

func franzProduce(topic string) {
	client := franz()
	defer client.Close()
	for line := range input {
		record := kgo.Record{Topic: topic, Key: line, Value: line, Headers: []kgo.RecordHeader{{Key: "source", Value: []byte("test")}}}
		client.Produce(background, &record, func(_ *kgo.Record, err error) { fmt.Printf("%s\n", must(line, err)) })
	}
	check(client.Flush(background))
}

func franzConsume(topics string) {
	options := []kgo.Opt{kgo.ConsumerGroup(settings["group.id"]), kgo.ConsumeTopics(strings.Split(topics, ",")...), kgo.Rack(settings["client.rack"])}
	if partition := settings["partition"]; partition != "" {
		start := map[int32]kgo.Offset{int32(must(strconv.Atoi(partition))): kgo.NewOffset().AtStart()}
		options = []kgo.Opt{kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topics: start})}
	}
	if settings["group.protocol"] == "consumer" {
		options = append(options, kgo.ServerSideBalancer())
	}
	if settings["group.remote.assignor"] == "range" {
		options = append(options, kgo.Balancers(kgo.RangeBalancer()))
	}
	if interval := settings["auto.commit.interval.ms"]; interval != "" {
		options = append(options, kgo.AutoCommitInterval(must(time.ParseDuration(interval+"ms"))))
	}
	client := franz(options...)
	defer client.Close()
	for running := untilEndOfInput(); running.Err() == nil; {
		fetches := client.PollFetches(running)
		fetches.EachError(func(_ string, _ int32, err error) {
			if loss, ok := errors.AsType[*kgo.ErrDataLoss](err); ok {
				fmt.Println("lost from", loss.ResetTo)
			}
			log.Print(err)
		})
		fetches.EachRecord(func(record *kgo.Record) { fmt.Printf("%s\n", record.Value) })
	}
}

func franzAdminister(topic string) {
	admin := kadm.NewClient(franz())
	defer admin.Close()
	must(admin.CreateTopic(background, 2, 1, nil, "created"))
	check(must(admin.UpdatePartitions(background, 3, "created")).Error())
	fmt.Println("partitions", len(must(admin.ListTopics(background))["created"].Partitions))
	check(must(admin.AlterTopicConfigs(background, []kadm.AlterConfig{{Name: "retention.ms", Value: new("7200000")}}, "created"))[0].Err)
	for _, config := range must(admin.DescribeTopicConfigs(background, "created"))[0].Configs {
		if config.Key == "retention.ms" {
			fmt.Println("retention", *config.Value)
		}
	}
	must(admin.DeleteTopic(background, "created"))

	var offsets kadm.Offsets
	offsets.AddOffset(topic, 0, 2, -1)
	check(admin.CommitAllOffsets(background, "readers", offsets))
	fmt.Println("lag", must(admin.Lag(background, "readers"))["readers"].Lag.Total())
	must(admin.DeleteGroup(background, "readers"))
}
