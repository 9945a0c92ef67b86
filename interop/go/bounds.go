package main

import (
	"context"

	"github.com/tikv/client-go/v2/config"
	"github.com/tikv/client-go/v2/rawkv"
	"github.com/tikv/client-go/v2/txnkv"
	"github.com/tikv/client-go/v2/util/codec"
)

// bounds crosses the demo's split at the raw key "L" with both kinds of client, which compress their requests.
func bounds(ctx context.Context, address string, security config.Security) {
	defer config.UpdateGlobal(func(conf *config.Config) { conf.TiKVClient.GrpcCompressionType = "gzip" })()
	start, end := codec.EncodeBytes(nil, []byte("Kz")), []byte("L0")
	keys := [][]byte{start, []byte("L"), []byte("L-go")}

	txns, err := txnkv.NewClient([]string{address})
	must(err, "connect a transactional client")
	defer txns.Close()
	txn, err := txns.Begin()
	must(err, "begin")
	for _, key := range keys {
		must(txn.Set(key, key), "set")
	}
	must(txn.Commit(ctx), "commit across a raw bound")

	// Each client is new, and its first key looks like that of a transaction.
	withRaw := func(use func(*rawkv.Client)) {
		client, err := rawkv.NewClient(ctx, []string{address}, security)
		must(err, "connect")
		defer client.Close()
		use(client)
	}
	withRaw(func(client *rawkv.Client) { must(client.BatchPut(ctx, keys, keys), "batch put") })
	withRaw(func(client *rawkv.Client) {
		found, _, err := client.Scan(ctx, start, end, 10)
		must(err, "scan from a key that looks encoded")
		check(len(found) == len(keys), "scan from a key that looks encoded", found)
	})
	withRaw(func(client *rawkv.Client) { must(client.DeleteRange(ctx, start, end), "delete range") })
	_, err = txns.DeleteRange(ctx, start, end, 1)
	must(err, "delete range of transactions across a raw bound")
}
