package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"os"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

// write puts keys until standard input is closed, and prints the number of each acknowledged one.
// Despite node failures it must keep its lock, and a watch must see all keys.
func write(ctx context.Context, client *clientv3.Client, _ []string) {
	session := must(concurrency.NewSession(client, concurrency.WithTTL(15)))
	mutex := concurrency.NewMutex(session, "writer")
	check(mutex.Lock(ctx))
	watching := client.Watch(ctx, "written/", clientv3.WithPrefix())

	over := make(chan struct{})
	go func() {
		io.Copy(io.Discard, os.Stdin)
		close(over)
	}()
	written := 0
	for isOver := false; !isOver; {
		key := fmt.Sprint("written/", written)
		_, err := client.Txn(ctx).If(mutex.IsOwner()).Then(clientv3.OpPut(key, "")).Commit()
		if err != nil {
			check(ctx.Err())
			log.Print(err) // the outcome is unknown, and repeating the put is harmless
			continue
		}
		written++
		fmt.Println(written)
		select {
		case <-over:
			isOver = true
		default:
		}
	}
	same(must(client.Get(ctx, "written/", clientv3.WithPrefix())).Count, int64(written))
	same(must(client.Txn(ctx).If(mutex.IsOwner()).Commit()).Succeeded, true)
	for seen := 0; seen < written; {
		response := <-watching
		check(response.Err())
		for _, event := range response.Events {
			if event.IsCreate() {
				same(string(event.Kv.Key), fmt.Sprint("written/", seen))
				seen++
			}
		}
	}
}
