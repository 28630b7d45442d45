package main

import (
	"context"
	"time"

	"go.etcd.io/etcd/api/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

// lease tests that revoking a lease deletes its keys.
func lease(ctx context.Context, client *clientv3.Client, _ []string) {
	granted := must(client.Grant(ctx, 600))
	same(granted.TTL, int64(600))
	must(client.Put(ctx, "leased", "", clientv3.WithLease(granted.ID)))
	same(must(client.KeepAliveOnce(ctx, granted.ID)).TTL, int64(600))

	ttl := must(client.TimeToLive(ctx, granted.ID, clientv3.WithAttachedKeys()))
	same(ttl.GrantedTTL, int64(600))
	same(ttl.Keys, [][]byte{[]byte("leased")})
	isListed := false
	for _, each := range must(client.Leases(ctx)).Leases {
		isListed = isListed || each.ID == granted.ID
	}
	same(isListed, true)

	must(client.Revoke(ctx, granted.ID))
	same(must(client.Get(ctx, "leased")).Count, int64(0))
	_, err := client.KeepAliveOnce(ctx, granted.ID)
	same(err, rpctypes.ErrLeaseNotFound)
	_, err = client.Put(ctx, "leased", "", clientv3.WithLease(granted.ID))
	same(err, rpctypes.ErrLeaseNotFound)
}

// session tests that a key outlives its TTL while it is kept alive, and expires afterwards.
func session(ctx context.Context, client *clientv3.Client, _ []string) {
	const seconds = 3
	ours := must(concurrency.NewSession(client, concurrency.WithTTL(seconds)))
	theirs := must(concurrency.NewSession(client, concurrency.WithTTL(seconds)))
	put := must(client.Put(ctx, "present", "", clientv3.WithLease(ours.Lease())))
	watching := client.Watch(ctx, "present", clientv3.WithRev(put.Header.Revision+1))
	select {
	case <-watching:
		panic("it ended too early")
	case <-time.After(seconds * 1500 * time.Millisecond):
	}
	must(client.Revoke(ctx, theirs.Lease()))
	<-theirs.Done()

	ours.Orphan()
	response := <-watching
	same(response.Events[0].Type, clientv3.EventTypeDelete)
	same(must(client.TimeToLive(ctx, ours.Lease())).TTL, int64(-1))
}
