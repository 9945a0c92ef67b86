// Command billing is the second application of docs/reference/security.md. It may write billing/ and read shop/orders/, and
// exits non-zero if anything else is not refused with its name.
//
//	go run ./billing 127.0.0.1:2379 CERTS_DIR
package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/pingcap/log"
	"github.com/tikv/client-go/v2/config"
	"github.com/tikv/client-go/v2/rawkv"
	"github.com/tikv/client-go/v2/txnkv"
	"go.uber.org/zap/zapcore"
)

func must[T any](value T, err error) T {
	done(err)
	return value
}

func done(err error) {
	if err != nil {
		panic(err)
	}
}

func errorOf[T any](_ T, err error) error { return err }

// refused checks an error. One that client-go has retried until it gave up lacks the store's text.
func refused(what string, err error) {
	if err == nil || !strings.Contains(strings.ReplaceAll(err.Error(), `\`, ""), `client "billing" may not`) {
		panic(fmt.Sprintf("%s was not refused: %v", what, err))
	}
}

func main() {
	log.SetLevel(zapcore.FatalLevel)
	address, file := []string{os.Args[1]}, func(name string) string { return filepath.Join(os.Args[2], name) }
	security := config.NewSecurity(file("ca.crt"), file("client.billing.crt"), file("client.billing.key"), nil)
	config.UpdateGlobal(func(conf *config.Config) { conf.Security = security })
	ctx := context.Background()

	db := must(txnkv.NewClient(address))
	defer db.Close()
	txn := must(db.Begin())
	orders := must(txn.Iter([]byte("shop/orders/"), []byte("shop/orders0")))
	for ; orders.Valid(); done(orders.Next()) {
		done(txn.Set(append([]byte("billing/invoices/"), orders.Key()[len("shop/orders/"):]...), orders.Value()))
	}
	done(txn.Commit(ctx))
	fmt.Printf("billed: %s\n", must(must(db.Begin()).Get(ctx, []byte("billing/invoices/1"))))

	secret, end := []byte("shop/customers/1"), []byte("shop/d")
	txn = must(db.Begin())
	if last := must(txn.IterReverse([]byte("billing0"))); string(last.Key()) != "billing/invoices/1" {
		panic("a reverse scan does not begin at the last invoice")
	}
	refused("get", errorOf(txn.Get(ctx, secret)))
	refused("batch get", errorOf(txn.BatchGet(ctx, [][]byte{secret})))
	refused("scan", errorOf(txn.Iter(secret, end)))
	refused("scan without an end", errorOf(txn.Iter([]byte("shop/orders/"), nil)))
	done(txn.Set([]byte("shop/orders/1"), []byte("paid")))
	refused("commit", txn.Commit(ctx))
	txn = must(db.Begin())
	txn.SetPessimistic(true)
	refused("lock", txn.LockKeysWithWaitTime(ctx, 1000, []byte("shop/orders/1")))
	refused("delete range", errorOf(db.DeleteRange(ctx, secret, end, 1)))
	refused("garbage collection", errorOf(db.GC(ctx, txn.StartTS())))
	refused("safe point", errorOf(db.GetPDClient().UpdateGCSafePoint(ctx, txn.StartTS())))

	raw := must(rawkv.NewClient(ctx, address, security))
	defer raw.Close()
	done(raw.Put(ctx, []byte("billing/seen"), []byte("1")))
	refused("raw get", errorOf(raw.Get(ctx, secret)))
	refused("raw batch get", errorOf(raw.BatchGet(ctx, [][]byte{secret})))
	refused("raw checksum", errorOf(raw.Checksum(ctx, secret, end)))
	refused("raw put", raw.Put(ctx, secret, []byte("1")))
	refused("raw batch put", raw.BatchPut(ctx, [][]byte{secret}, [][]byte{[]byte("1")}))
	refused("raw delete range", raw.DeleteRange(ctx, secret, end))
	_, _, err := raw.Scan(ctx, secret, end, 10)
	refused("raw scan", err)
}
