package main

import (
	"context"
	"fmt"
	"net"

	"go.etcd.io/etcd/api/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
)

// watch starts at a past revision and checks that a broken connection loses no events.
func watch(ctx context.Context, writer *clientv3.Client, _ []string) {
	connections := make(chan net.Conn, 100)
	dial := func(ctx context.Context, address string) (net.Conn, error) {
		connection, err := new(net.Dialer).DialContext(ctx, "tcp", address)
		if err == nil {
			connections <- connection
		}
		return connection, err
	}
	watcher := connect(writer.Endpoints(), grpc.WithContextDialer(dial))
	defer watcher.Close()

	written := 0
	write := func() int64 {
		key := fmt.Sprint("watched/", written)
		written++
		return must(writer.Put(ctx, key, "")).Header.Revision
	}
	begin := write()
	for written < 10 {
		write()
	}
	seen := 0
	for response := range watcher.Watch(ctx, "watched/", clientv3.WithPrefix(), clientv3.WithRev(begin)) {
		check(response.Err())
		for _, event := range response.Events {
			same(string(event.Kv.Key), fmt.Sprint("watched/", seen))
			same(event.IsCreate(), true)
			seen++
		}
		if seen == 30 {
			return
		}
		if seen == written {
			for len(connections) > 0 {
				(<-connections).Close()
			}
			write()
			write()
		}
	}
	check(ctx.Err())
}

// noLeader uses WithRequireLeader until the cluster has lost its leader.
func noLeader(ctx context.Context, client *clientv3.Client, _ []string) {
	ctx = clientv3.WithRequireLeader(ctx)
	watching := client.Watch(ctx, "quiet", clientv3.WithCreatedNotify())
	created := <-watching
	check(created.Err())
	fmt.Println("watching")
	ended := <-watching
	same(ended.Err(), rpctypes.ErrNoLeader)
	_, err := client.Put(ctx, "quiet", "")
	same(err, rpctypes.ErrNoLeader)
}
