package main

import (
	"context"
	"strconv"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

// count increments the key NAME, TIMES times, each time under the lock of that name.
func count(ctx context.Context, client *clientv3.Client, arguments []string) {
	name, times := arguments[0], must(strconv.Atoi(arguments[1]))
	session := must(concurrency.NewSession(client))
	defer session.Close()
	mutex := concurrency.NewMutex(session, name)
	for ; times > 0; times-- {
		check(mutex.Lock(ctx))
		number := must(strconv.Atoi(string(must(client.Get(ctx, name)).Kvs[0].Value)))
		put := clientv3.OpPut(name, strconv.Itoa(number+1))
		same(must(client.Txn(ctx).If(mutex.IsOwner()).Then(put).Commit()).Succeeded, true)
		check(mutex.Unlock(ctx))
	}
}

// elect has two candidates win the same election, one after the other.
func elect(ctx context.Context, client *clientv3.Client, _ []string) {
	ann := concurrency.NewElection(must(concurrency.NewSession(client)), "office")
	bob := concurrency.NewElection(must(concurrency.NewSession(client)), "office")
	leaders := bob.Observe(ctx)
	leads := func(name string) {
		same(string((<-leaders).Kvs[0].Value), name)
	}
	_, err := bob.Leader(ctx)
	same(err, concurrency.ErrElectionNoLeader)
	check(ann.Campaign(ctx, "ann"))
	leads("ann")
	won := make(chan error)
	go func() { won <- bob.Campaign(ctx, "bob") }()
	check(ann.Proclaim(ctx, "anna"))
	leads("anna")

	check(ann.Resign(ctx))
	check(<-won)
	leads("bob")
	same(ann.Proclaim(ctx, "ann"), concurrency.ErrElectionNotLeader)
	same(must(ann.Leader(ctx)).Kvs[0].CreateRevision, bob.Rev())
	check(bob.Resign(ctx))
}
