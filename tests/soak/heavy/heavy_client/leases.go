package main

import (
	"context"
	"errors"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// lease attaches Key to a new lease and keeps that alive. It reports once the renewals have begun,
// and again if clientv3 gives the lease up.
//
// With one node, it uses the shared connection. With several, it starts on the first, and clientv3
// may fail over to the others.
func lease(j job) {
	node := j.Nodes[0]
	client := shared(node)
	if len(j.Nodes) > 1 {
		client = connect(node)
	}
	renewals, err := keepAlive(client, j)
	j.report(node, nil, err)
	if err != nil {
		return
	}
	if len(j.Nodes) > 1 {
		var endpoints []string
		for _, each := range j.Nodes {
			endpoints = append(endpoints, scheme+each)
		}
		client.SetEndpoints(endpoints...)
	}
	for range renewals {
	}
	j.report(node, nil, errors.New("clientv3 closed the keepalive channel"))
}

func keepAlive(client *clientv3.Client, j job) (<-chan *clientv3.LeaseKeepAliveResponse, error) {
	ctx, cancel := context.WithTimeout(context.Background(), putTimeout)
	defer cancel()
	granted, err := client.Grant(ctx, j.TTL)
	if err != nil {
		return nil, err
	}
	if _, err = client.Put(ctx, j.Key, "", clientv3.WithLease(granted.ID)); err != nil {
		return nil, err
	}
	renewals, err := client.KeepAlive(context.Background(), granted.ID)
	if err == nil {
		<-renewals
	}
	return renewals, err
}
