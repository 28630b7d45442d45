package main

import (
	"context"
	"fmt"
	"net"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/naming/resolver"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/peer"
)

// resolve takes a target and addresses, and serves gRPC at each address. For each number on
// standard input, it makes that many calls to the target, and prints the servers that responded.
func resolve(ctx context.Context, client *clientv3.Client, arguments []string) {
	server := grpc.NewServer()
	healthpb.RegisterHealthServer(server, health.NewServer())
	for _, address := range arguments[1:] {
		go server.Serve(must(net.Listen("tcp", address)))
	}
	connection := must(grpc.NewClient(
		arguments[0],
		grpc.WithResolvers(must(resolver.NewBuilder(client))),
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithDefaultServiceConfig(`{"loadBalancingPolicy": "round_robin"}`),
	))
	service := healthpb.NewHealthClient(connection)
	for {
		var calls int
		if _, err := fmt.Scan(&calls); err != nil {
			return
		}
		for ; calls > 0; calls-- {
			var responder peer.Peer
			must(service.Check(ctx, &healthpb.HealthCheckRequest{}, grpc.Peer(&responder)))
			fmt.Print(responder.Addr, " ")
		}
		fmt.Println()
	}
}
