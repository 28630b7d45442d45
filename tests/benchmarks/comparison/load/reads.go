package main

import (
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// whileChanging measures a read while other clients write the keys again, at a fixed rate that does
// not depend on the store's latency.
func whileChanging(request func(*client)) result {
	if *changes > 0 {
		ticker := time.NewTicker(time.Second / time.Duration(*changes))
		go func() {
			c := newClient(0)
			for range ticker.C {
				go func(connection *clientv3.Client, n int) {
					_, err := connection.Put(ctx, key(storedPrefix, n), value(uint64(n), *storedBytes))
					check(err)
				}(c.connection(), c.random.Intn(*keys))
			}
		}()
		stopChanges = ticker.Stop
	}
	return measure(request)
}

// stopChanges lets the servers become idle after the timed part.
var stopChanges = func() {}

func get(c *client) {
	number := c.random.Intn(*keys)
	response, err := c.connection().Get(ctx, key(storedPrefix, number))
	check(err)
	checkStored(response.Kvs, number, 1)
}

// page reads as Kubernetes does: from a key to the end of the prefix, with a limit.
func page(c *client) {
	first := c.random.Intn(*keys)
	end := clientv3.WithRange(clientv3.GetPrefixRangeEnd(storedPrefix))
	limit := clientv3.WithLimit(int64(*pageKeys))
	response, err := c.connection().Get(ctx, key(storedPrefix, first), end, limit)
	check(err)
	remaining := *keys - first
	checkStored(response.Kvs, first, min(remaining, *pageKeys))
	checkCount(response, remaining)
	require(response.More == (remaining > *pageKeys), "`more` is wrong with %d keys left", remaining)
}

func list(c *client) {
	response, err := c.connection().Get(ctx, storedPrefix, clientv3.WithPrefix())
	check(err)
	checkStored(response.Kvs, 0, *keys)
	checkCount(response, *keys)
}

func count(c *client) {
	response, err := c.connection().Get(ctx, storedPrefix, clientv3.WithPrefix(), clientv3.WithCountOnly())
	check(err)
	checkStored(response.Kvs, 0, 0)
	checkCount(response, *keys)
}

func checkCount(response *clientv3.GetResponse, expected int) {
	require(response.Count == int64(expected), "the count is %d instead of %d", response.Count, expected)
}
