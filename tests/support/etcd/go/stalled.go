package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

func init() {
	stories["stalled"] = stalled
}

// stalled opens a watch and a keepalive stream on one node, whose disk the test then hangs.
// The arguments are that node's endpoint, the number of keys that the test writes, and the TTL.
func stalled(ctx context.Context, all *clientv3.Client, arguments []string) {
	ttlSeconds := must(strconv.ParseInt(arguments[2], 10, 64))
	client := connect(arguments[:1])
	defer client.Close()
	lease := must(client.Grant(ctx, ttlSeconds)).ID
	renewals := must(client.KeepAlive(ctx, lease))
	<-renewals
	events := client.Watch(ctx, "stalled/", clientv3.WithPrefix(), clientv3.WithCreatedNotify())
	created := <-events
	check(created.Err())
	client.SetEndpoints(all.Endpoints()...)
	fmt.Println("watching")

	must(bufio.NewReader(os.Stdin).ReadString('\n')) // the disk hangs from now on
	leaseWouldExpire := time.After(time.Duration(ttlSeconds+1) * time.Second)
	for seen := 0; seen < must(strconv.Atoi(arguments[1])); {
		response, isOpen := <-events
		same(isOpen, true)
		check(response.Err())
		for _, event := range response.Events {
			same(string(event.Kv.Key), fmt.Sprint("stalled/", seen))
			seen++
		}
	}
	// The client sends every third call to the stalled node, and must retry it elsewhere.
	for count := 0; count < 6; count++ {
		must(client.Put(ctx, "leased", "", clientv3.WithLease(lease)))
		same(must(client.Get(ctx, "leased")).Count, int64(1))
	}
	for {
		select {
		case _, isOpen := <-renewals:
			if !isOpen {
				log.Panic("the client lost its lease")
			}
		case <-leaseWouldExpire:
			same(must(client.Get(ctx, "leased")).Count, int64(1))
			return
		}
	}
}
