// Command clients runs a Go client, with the command line that suites/drivers.py describes.
package main

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"io"
	"os"
	"strings"
)

var (
	background = context.Background()
	settings   = map[string]string{}
	brokers    []string
)

func main() {
	for _, argument := range os.Args[4:] {
		name, value, _ := strings.Cut(argument, "=")
		settings[name] = value
	}
	brokers = strings.Split(settings["bootstrap.servers"], ",")
	map[string]map[string]func(string){
		"franz-go": {"produce": franzProduce, "consume": franzConsume, "admin": franzAdminister, "transact": franzTransact},
		"sarama":   {"produce": saramaProduce, "consume": saramaConsume, "admin": saramaAdminister},
		"kafka-go": {"produce": kafkaGoProduce, "consume": kafkaGoConsume, "admin": kafkaGoAdminister},
	}[os.Args[1]][os.Args[2]](os.Args[3])
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

// input yields the lines of the standard input.
func input(yield func([]byte) bool) {
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		if !yield([]byte(lines.Text())) {
			return
		}
	}
}

func untilEndOfInput() context.Context {
	running, stop := context.WithCancel(background)
	go func() {
		must(io.Copy(io.Discard, os.Stdin))
		stop()
	}()
	return running
}

// trust returns nil unless the client is to log in.
func trust() *tls.Config {
	if settings["password"] == "" {
		return nil
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(must(os.ReadFile("tls/ca.pem")))
	return &tls.Config{RootCAs: roots}
}
