package main

import (
	"context"
	"fmt"

	"github.com/tikv/client-go/v2/kv"
	"github.com/tikv/client-go/v2/txnkv/transaction"
)

// replicaReads asks for followers in each of the client's modes. Every read must see the commit before it.
func replicaReads(ctx context.Context, begin func() *transaction.KVTxn) {
	key, end := []byte("txn-go-replica"), []byte("txn-go-replicb")
	for name, mode := range map[string]kv.ReplicaReadType{
		"leader":        kv.ReplicaReadLeader,
		"follower":      kv.ReplicaReadFollower,
		"mixed":         kv.ReplicaReadMixed,
		"learner":       kv.ReplicaReadLearner,
		"prefer leader": kv.ReplicaReadPreferLeader,
	} {
		for round := 0; round < 4; round++ {
			written := fmt.Sprint(name, round)
			writer := begin()
			writer.SetEnable1PC(round%2 == 0)
			must(writer.Set(key, []byte(written)), "set")
			must(writer.Commit(ctx), "commit")
			reader := func() *transaction.KVTxn { // a new one for each read, because it caches values
				txn := begin()
				txn.GetSnapshot().SetReplicaRead(mode)
				txn.GetSnapshot().SetIsStalenessReadOnly(mode == kv.ReplicaReadMixed && round == 3)
				return txn
			}
			value, err := reader().Get(ctx, key)
			must(err, "get in the mode "+name)
			check(string(value) == written, "get in the mode "+name, string(value))
			values, err := reader().BatchGet(ctx, [][]byte{key, end})
			must(err, "batch get in the mode "+name)
			check(len(values) == 1 && string(values[string(key)]) == written, "batch get in the mode "+name, values)
			found, err := reader().Iter(key, end)
			must(err, "scan in the mode "+name)
			check(found.Valid() && string(found.Value()) == written, "scan in the mode "+name)
		}
	}
}
