// The requests that locks and service discovery make.
package main

import (
	"bytes"
	"encoding/json"
	"io"
	"net/http"

	"go.etcd.io/etcd/api/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

const (
	prefixKeys   = 10
	leaseSeconds = 60
)

// locks has each client lock and unlock a lock of its own. A session stays on one connection.
func locks() result {
	mutexes, revisions := make([]*concurrency.Mutex, *clients), make([]int64, *clients)
	for i := range mutexes {
		session, err := concurrency.NewSession(pool[i%len(pool)])
		check(err)
		if *waves > 0 {
			session.Orphan() // Its keepalives follow the real clock, and would change the batches.
		}
		mutexes[i] = concurrency.NewMutex(session, key(writtenPrefix, i))
	}
	defer requireNothingWritten()
	return measure(func(c *client) {
		mutex := mutexes[c.number]
		check(mutex.Lock(ctx))
		revision := mutex.Header().Revision
		require(revision > revisions[c.number], "revision %d follows %d", revision, revisions[c.number])
		revisions[c.number] = revision
		check(mutex.Unlock(ctx))
	})
}

// leases grants a lease, puts a key with it, and revokes it.
func leases() result {
	defer requireNothingWritten()
	return measure(func(c *client) {
		connection := c.connection()
		lease, err := connection.Grant(ctx, leaseSeconds)
		check(err)
		name := key(writtenPrefix, c.number)
		_, err = connection.Put(ctx, name, value(0, *valueBytes), clientv3.WithLease(lease.ID))
		check(err)
		_, err = connection.Revoke(ctx, lease.ID)
		check(err)
	})
}

func requireNothingWritten() {
	response, err := pool[0].Get(ctx, writtenPrefix, clientv3.WithPrefix(), clientv3.WithCountOnly())
	check(err)
	checkCount(response, 0)
}

// transactions compares a key, puts it and a second one, and gets a third.
func transactions() result {
	require(*keys >= 2**clients, "%d clients need twice as many keys, not %d", *clients, *keys)
	written := newLedger(writtenPrefix)
	defer written.verify()
	return measure(func(c *client) {
		values := map[int]string{}
		for len(values) < 2 {
			number, data := written.choose(c)
			values[number] = data
		}
		var puts []clientv3.Op
		for number, data := range values {
			puts = append(puts, clientv3.OpPut(key(writtenPrefix, number), data))
		}
		compared, read := string(puts[0].KeyBytes()), c.random.Intn(*keys)
		response, err := c.connection().Txn(ctx).
			If(clientv3.Compare(clientv3.Version(compared), ">", 0)).
			Then(puts[0], puts[1], clientv3.OpGet(key(storedPrefix, read))).
			Commit()
		check(err)
		require(response.Succeeded, "%s does not exist", compared)
		checkStored(response.Responses[2].GetResponseRange().Kvs, read, 1)
		for number := range values {
			written.record(number, response.Header.Revision)
		}
	})
}

// choosePrefix returns a prefix of ten keys, and the number of its first key.
func choosePrefix(c *client) (string, int) {
	first := prefixKeys * c.random.Intn(*keys/prefixKeys)
	name := key(storedPrefix, first)
	return name[:len(name)-1], first
}

func prefix(c *client) {
	name, first := choosePrefix(c)
	response, err := c.connection().Get(ctx, name, clientv3.WithPrefix())
	check(err)
	checkStored(response.Kvs, first, prefixKeys)
	checkCount(response, prefixKeys)
}

func prefixesAsJSON() result {
	gateway := http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: *clients}}
	return measure(func(c *client) {
		name, first := choosePrefix(c)
		end := clientv3.GetPrefixRangeEnd(name)
		request, err := json.Marshal(map[string][]byte{"key": []byte(name), "range_end": []byte(end)})
		check(err)
		url := "http://" + c.connection().Endpoints()[0] + "/v3/kv/range"
		response, err := gateway.Post(url, "application/json", bytes.NewReader(request))
		check(err)
		defer response.Body.Close()
		body, err := io.ReadAll(response.Body)
		check(err)
		require(response.StatusCode == http.StatusOK, "a request failed: %s", body)
		var decoded struct{ Kvs []struct{ Key, Value []byte } }
		check(json.Unmarshal(body, &decoded))
		var kvs []*mvccpb.KeyValue
		for _, kv := range decoded.Kvs {
			kvs = append(kvs, &mvccpb.KeyValue{Key: kv.Key, Value: kv.Value})
		}
		checkStored(kvs, first, prefixKeys)
	})
}
