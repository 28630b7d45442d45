// Scenarios that use etcd's Go client. Each exits with 0 if etcd's guarantees held.
//
//	stories STORY ENDPOINT,... [ARGUMENT...]
//
// Some print their progress and run until standard input is closed.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"reflect"
	"strings"
	"time"

	"go.etcd.io/etcd/api/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
)

type story func(ctx context.Context, client *clientv3.Client, arguments []string)

var stories = map[string]story{
	"keys":      keys,
	"watch":     watch,
	"lease":     lease,
	"session":   session,
	"count":     count,
	"elect":     elect,
	"transfer":  transfer,
	"write":     write,
	"no-leader": noLeader,
	"burst":     burst,
	"fan-out":   fanOut,
	"resolve":   resolve,
}

func main() {
	client := connect(strings.Split(os.Args[2], ","))
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	stories[os.Args[1]](ctx, client, os.Args[3:])
}

func connect(endpoints []string, options ...grpc.DialOption) *clientv3.Client {
	return must(clientv3.New(clientv3.Config{Endpoints: endpoints, DialOptions: options}))
}

// must returns the result of a call, and exits if the call failed.
func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		log.Panic(err)
	}
}

// same exits with the caller's position if the values differ.
func same(got, want any) {
	if !reflect.DeepEqual(got, want) {
		log.Panicf("got %v, not %v", got, want)
	}
}

// texts formats keys and values as KEY=VALUE.
func texts(found []*mvccpb.KeyValue) []string {
	var written []string
	for _, each := range found {
		written = append(written, fmt.Sprintf("%s=%s", each.Key, each.Value))
	}
	return written
}
