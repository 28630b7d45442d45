package main

import (
	"context"

	"go.etcd.io/etcd/api/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// keys tests puts, historical reads, transactions, deletes and compaction.
func keys(ctx context.Context, client *clientv3.Client, _ []string) {
	below := clientv3.WithPrefix()
	first := must(client.Put(ctx, "app/1", "one")).Header.Revision
	again := must(client.Put(ctx, "app/1", "uno", clientv3.WithPrevKV()))
	same(string(again.PrevKv.Value), "one")
	same(again.Header.Revision, first+1)
	must(client.Put(ctx, "app/2", "two"))

	newest := clientv3.WithSort(clientv3.SortByModRevision, clientv3.SortDescend)
	found := must(client.Get(ctx, "app/", below, newest, clientv3.WithLimit(1)))
	same(texts(found.Kvs), []string{"app/2=two"})
	same(found.Count, int64(2))
	same(found.More, true)
	then := must(client.Get(ctx, "app/", below, clientv3.WithRev(first)))
	same(texts(then.Kvs), []string{"app/1=one"})

	exchange := func() *clientv3.TxnResponse {
		return must(client.Txn(ctx).
			If(clientv3.Compare(clientv3.Value("app/2"), "=", "two")).
			Then(clientv3.OpPut("app/2", "due"), clientv3.OpGet("app/2")).
			Else(clientv3.OpDelete("app/1"), clientv3.OpGet("app/", below)).
			Commit())
	}
	for _, succeeds := range []bool{true, false} {
		done := exchange()
		same(done.Succeeded, succeeds)
		same(texts(done.Responses[1].GetResponseRange().Kvs), []string{"app/2=due"})
	}

	deleted := must(client.Delete(ctx, "app/", below, clientv3.WithPrevKV()))
	same(texts(deleted.PrevKvs), []string{"app/2=due"})
	must(client.Compact(ctx, deleted.Header.Revision))

	_, err := client.Get(ctx, "app/1", clientv3.WithRev(first))
	same(err, rpctypes.ErrCompacted)
	_, err = client.Get(ctx, "app/1", clientv3.WithRev(deleted.Header.Revision+1000))
	same(err, rpctypes.ErrFutureRev)
	_, err = client.Put(ctx, "", "nothing")
	same(err, rpctypes.ErrEmptyKey)
}
