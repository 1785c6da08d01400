package main

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

func franzTransact(topic string) {
	options := franzOptions(
		kgo.TransactionalID(settings["transactional.id"]),
		kgo.TransactionTimeout(must(time.ParseDuration(settings["transaction.timeout.ms"]+"ms"))),
		kgo.RecordPartitioner(kgo.ManualPartitioner()),
	)
	// Only a session adds offsets to a transaction, and it needs a group.
	var session *kgo.GroupTransactSession
	var client *kgo.Client
	if group := settings["group.id"]; group != "" {
		session = must(kgo.NewGroupTransactSession(append(options, kgo.ConsumerGroup(group), kgo.ConsumeTopics("inputs"))...))
		client = session.Client()
	} else {
		client = must(kgo.NewClient(options...))
	}
	defer client.Close()
	end := func(commit bool) error {
		if session == nil {
			return client.EndTransaction(background, kgo.TransactionEndTry(commit))
		}
		committed, err := session.End(background, kgo.TransactionEndTry(commit))
		if err == nil && committed != commit {
			return errors.New("the session aborted")
		}
		return err
	}
	for line := range input {
		var result any = "ok"
		var err error
		switch words := strings.Fields(string(line)); words[0] {
		case "init":
			_, _, err = client.ProducerID(background)
		case "begin":
			err = client.BeginTransaction()
		case "send":
			record := kgo.Record{Topic: topic, Partition: int32(must(strconv.Atoi(words[1]))), Value: []byte(words[2])}
			err = client.ProduceSync(background, &record).FirstErr()
			result = record.Offset
		case "take":
			err = session.PollRecords(background, 1).Err()
		case "commit", "abort":
			err = end(words[0] == "commit")
		default:
			panic(words[0])
		}
		if err != nil {
			result = "error " + err.Error()
		}
		fmt.Println(result)
	}
}
