package main

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"sync"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"google.golang.org/grpc/metadata"
)

// concurrently runs count calls at once and waits for all of them.
func concurrently(count int, call func(number int)) {
	var running sync.WaitGroup
	for number := 0; number < count; number++ {
		running.Add(1)
		go func(number int) {
			defer running.Done()
			call(number)
		}(number)
	}
	running.Wait()
}

// burst writes and then reads COUNTxBYTES values for each argument, all at once on one connection,
// while a short lease is kept alive on that connection.
func burst(ctx context.Context, client *clientv3.Client, arguments []string) {
	session := must(concurrency.NewSession(client, concurrency.WithTTL(5)))
	var values []string
	for _, argument := range arguments {
		count, size, _ := strings.Cut(argument, "x")
		value := strings.Repeat("v", must(strconv.Atoi(size)))
		for left := must(strconv.Atoi(count)); left > 0; left-- {
			values = append(values, value)
		}
	}
	concurrently(len(values), func(number int) {
		must(client.Put(ctx, fmt.Sprint("burst/", number), values[number]))
	})
	concurrently(len(values), func(number int) {
		found := must(client.Get(ctx, fmt.Sprint("burst/", number)))
		same(string(found.Kvs[0].Value) == values[number], true)
	})
	must(client.KeepAliveOnce(ctx, session.Lease()))
}

// fanOut opens COUNT watch streams on one connection. Each must receive a put of BYTES.
func fanOut(ctx context.Context, client *clientv3.Client, arguments []string) {
	count, size := must(strconv.Atoi(arguments[0])), must(strconv.Atoi(arguments[1]))
	watches := make([]clientv3.WatchChan, count)
	concurrently(count, func(number int) {
		// The client opens a stream for each distinct set of metadata.
		own := metadata.AppendToOutgoingContext(ctx, "stream", strconv.Itoa(number))
		watches[number] = client.Watch(own, "fan-out", clientv3.WithCreatedNotify())
		same((<-watches[number]).Created, true)
	})
	value := strings.Repeat("v", size)
	must(client.Put(ctx, "fan-out", value))
	concurrently(count, func(number int) {
		response := <-watches[number]
		check(response.Err())
		same(string(response.Events[0].Kv.Value) == value, true)
	})
}
