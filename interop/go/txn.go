package main

import (
	"context"
	"fmt"

	"github.com/tikv/client-go/v2/config"
	tikverr "github.com/tikv/client-go/v2/error"
	"github.com/tikv/client-go/v2/txnkv"
	"github.com/tikv/client-go/v2/txnkv/transaction"
)

// transactions runs every kind of transaction on the keys "txn-go...".
func transactions(ctx context.Context, address string, security config.Security) {
	config.UpdateGlobal(func(conf *config.Config) { conf.Security = security })
	client, err := txnkv.NewClient([]string{address})
	must(err, "connect a transactional client")
	defer client.Close()
	begin := func() *transaction.KVTxn {
		txn, err := client.Begin()
		must(err, "begin")
		return txn
	}

	for name, set := range map[string]func(*transaction.KVTxn){
		"two phases":   func(*transaction.KVTxn) {},
		"async commit": func(txn *transaction.KVTxn) { txn.SetEnableAsyncCommit(true) },
		"one phase":    func(txn *transaction.KVTxn) { txn.SetEnable1PC(true) },
		"pessimistic":  func(txn *transaction.KVTxn) { txn.SetPessimistic(true) },
	} {
		txn := begin()
		set(txn)
		if txn.IsPessimistic() {
			must(txn.LockKeysWithWaitTime(ctx, 1000, []byte("txn-go-1")), "lock")
		}
		must(txn.Set([]byte("txn-go-1"), []byte(name)), "set")
		must(txn.Set([]byte("txn-go-2"), []byte(name)), "set")
		must(txn.Commit(ctx), "commit in "+name)
		after := begin()
		for _, key := range []string{"txn-go-1", "txn-go-2"} {
			value, err := after.Get(ctx, []byte(key))
			must(err, "get after a commit in "+name)
			check(string(value) == name, "value after a commit in "+name, string(value))
		}
	}

	first, second := begin(), begin()
	must(first.Set([]byte("txn-go-1"), []byte("first")), "set")
	must(second.Set([]byte("txn-go-1"), []byte("second")), "set")
	must(first.Commit(ctx), "commit")
	err = second.Commit(ctx)
	check(tikverr.IsErrWriteConflict(err), "the second of two conflicting transactions", err)

	txn := begin()
	for i := 0; i < rows; i++ {
		must(txn.Set([]byte(fmt.Sprintf("txn-go-row-%05d", i)), []byte("v")), "set")
	}
	must(txn.Commit(ctx), "commit of many keys")
	rest, err := begin().Iter([]byte("txn-go-row-"), []byte("txn-go-row."))
	must(err, "scan")
	found := 0
	for ; rest.Valid(); found++ {
		must(rest.Next(), "next")
	}
	check(found == rows, "rows of a transaction", found)
	replicaReads(ctx, begin)
	_, err = client.DeleteRange(ctx, []byte("txn-go"), []byte("txn-gp"), 1)
	must(err, "delete range")
	_, err = begin().Get(ctx, []byte("txn-go-1"))
	check(tikverr.IsErrNotFound(err), "a deleted key", err)
}
