package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"time"

	pb "go.etcd.io/etcd/api/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
)

const failoverPause = 100 * time.Millisecond

var largeResponses = grpc.MaxCallRecvMsgSize(1 << 30)

// watch reports every event and every end of its stream, after which it resumes on the next node.
// It uses the bare gRPC stream, because clientv3 would hide that a stream has ended.
func watch(j job) {
	for attempt := 0; ; attempt++ {
		node := j.Nodes[attempt%len(j.Nodes)]
		deliver := func(event record) {
			j.Since = event.Revision
			j.report(node, []record{event}, nil)
		}
		ctx, cancel := context.WithCancel(context.Background())
		if j.API == "grpc" {
			j.report(node, nil, watchGRPC(ctx, j, node, deliver))
		} else {
			j.report(node, nil, watchHTTP(ctx, j, node, deliver))
		}
		cancel()
		time.Sleep(failoverPause)
	}
}

func openGRPCWatch(ctx context.Context, j job, client *clientv3.Client) (pb.Watch_WatchClient, error) {
	stream, err := pb.NewWatchClient(client.ActiveConnection()).Watch(ctx, largeResponses)
	if err != nil {
		return nil, err
	}
	create := &pb.WatchCreateRequest{
		Key: []byte(j.Key), RangeEnd: []byte(clientv3.GetPrefixRangeEnd(j.Key)), StartRevision: j.Since + 1,
	}
	request := &pb.WatchRequest_CreateRequest{CreateRequest: create}
	return stream, stream.Send(&pb.WatchRequest{RequestUnion: request})
}

func watchGRPC(ctx context.Context, j job, node string, deliver func(record)) error {
	stream, err := openGRPCWatch(ctx, j, shared(node))
	if err != nil {
		return err
	}
	for {
		response, err := stream.Recv()
		if err != nil {
			return err
		}
		if response.Canceled {
			return fmt.Errorf("canceled: %v", response)
		}
		for _, event := range response.Events {
			deliver(recordOf(event.Kv.Key, event.Kv.Value, event.Kv.ModRevision))
		}
	}
}

func openHTTPWatch(ctx context.Context, j job, node string) (*http.Response, error) {
	if j.API == "http" {
		return send(ctx, "GET", node, fmt.Sprintf("/watch?prefix=%s&since=%d", j.Key, j.Since), nil)
	}
	create := prefixRange(j.Key)
	create["start_revision"] = j.Since + 1
	return post(ctx, node, "/v3/watch", object{"create_request": create})
}

// watchHTTP reads a watch of the native API or of etcd's JSON API.
func watchHTTP(ctx context.Context, j job, node string, deliver func(record)) error {
	response, err := openHTTPWatch(ctx, j, node)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	for lines := json.NewDecoder(response.Body); ; {
		var line struct {
			httpLine
			Error  json.RawMessage
			Result struct {
				Canceled bool
				Events   []struct{ Kv jsonKeyValue }
			}
		}
		switch err := lines.Decode(&line); {
		case err != nil:
			return err
		case line.Error != nil:
			return errors.New(string(line.Error))
		case line.Result.Canceled:
			return errors.New("canceled")
		case line.Key != "":
			deliver(line.record())
		}
		for _, event := range line.Result.Events {
			deliver(recordOf(event.Kv.Key, event.Kv.Value, event.Kv.Revision))
		}
	}
}

// stall opens Count watches, reports, and never reads from them.
func stall(j job) {
	ctx, node := context.WithValue(context.Background(), ethernet{}, true), j.Nodes[0]
	// A fixed window keeps grpc-go from buffering megabytes for each stream.
	client := connect(node, grpc.WithInitialWindowSize(1<<16))
	var err error
	for i := 0; i < j.Count && err == nil; i++ {
		if j.API == "grpc" {
			_, err = openGRPCWatch(ctx, j, client)
		} else {
			_, err = openHTTPWatch(ctx, j, node)
		}
	}
	j.report(node, nil, err)
}

// leakWatches creates Count watches on one stream from the address Source, and leaves them open.
// It reports the first refusal, or else that all exist.
func leakWatches(j job) {
	node := j.Nodes[0]
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(j.Source)}}
	connection := connect(node, grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
		return dialer.DialContext(ctx, "tcp", node)
	})).ActiveConnection()
	stream := must(pb.NewWatchClient(connection).Watch(context.Background()))
	go func() {
		for i := 0; i < j.Count; i++ {
			create := &pb.WatchCreateRequest{Key: []byte(fmt.Sprint(j.Key, i)), StartRevision: j.Since + 1}
			request := &pb.WatchRequest_CreateRequest{CreateRequest: create}
			if stream.Send(&pb.WatchRequest{RequestUnion: request}) != nil {
				return // Recv returns the reason
			}
		}
	}()
	var err error
	for i := 0; i < j.Count && err == nil; i++ {
		var response *pb.WatchResponse
		if response, err = stream.Recv(); err == nil && response.Canceled {
			err = errors.New(response.CancelReason)
		}
	}
	j.report(node, nil, err)
}
