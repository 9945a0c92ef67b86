// Command transfers measures transfers between random accounts for `make bench`, with TiKV's Go client
// or with etcd's. It prints one line of JSON.
package main

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"math/rand"
	"os"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/pingcap/log"
	tikverr "github.com/tikv/client-go/v2/error"
	"github.com/tikv/client-go/v2/txnkv"
	etcd "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap/zapcore"
)

// An attempt moves 1 from the first key to the second. It returns false after a conflict.
type attempt func(keys [2]string) bool

var ctx = context.Background()

func must(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func changed(value []byte, at int) string {
	balance, _ := strconv.Atoi(string(value))
	return strconv.Itoa(balance + 2*at - 1)
}

func withTikv(address string, isAsync bool) attempt {
	client, err := txnkv.NewClient([]string{address})
	must(err)
	return func(keys [2]string) bool {
		txn, err := client.Begin()
		must(err)
		txn.SetEnableAsyncCommit(isAsync)
		txn.SetEnable1PC(isAsync)
		found, err := txn.BatchGet(ctx, [][]byte{[]byte(keys[0]), []byte(keys[1])})
		must(err)
		for at, key := range keys {
			must(txn.Set([]byte(key), []byte(changed(found[key], at))))
		}
		err = txn.Commit(ctx)
		if !tikverr.IsErrWriteConflict(err) {
			must(err)
		}
		return err == nil
	}
}

func withEtcd(address string) attempt {
	client, err := etcd.New(etcd.Config{Endpoints: []string{address}})
	must(err)
	return func(keys [2]string) bool {
		read, err := client.Txn(ctx).Then(etcd.OpGet(keys[0]), etcd.OpGet(keys[1])).Commit()
		must(err)
		var unchanged []etcd.Cmp
		var puts []etcd.Op
		for at, key := range keys {
			var value []byte
			var revision int64
			for _, pair := range read.Responses[at].GetResponseRange().Kvs {
				value, revision = pair.Value, pair.ModRevision
			}
			unchanged = append(unchanged, etcd.Compare(etcd.ModRevision(key), "=", revision))
			puts = append(puts, etcd.OpPut(key, changed(value, at)))
		}
		written, err := client.Txn(ctx).If(unchanged...).Then(puts...).Commit()
		must(err)
		return written.Succeeded
	}
}

func main() {
	address := flag.String("address", "", "of PD, or of etcd")
	side := flag.String("side", "go", "go: two phases; go-async: one phase or async commit; go-etcd")
	accounts := flag.Int("accounts", 20000, "number of accounts")
	atOnce := flag.Int("at-once", 1, "goroutines")
	seconds := flag.Float64("seconds", 8, "length of the measurement")
	warmUp := flag.Float64("warm-up", 1, "seconds before it")
	flag.Parse()
	log.SetLevel(zapcore.FatalLevel)
	var try attempt
	if *side == "go-etcd" {
		try = withEtcd(*address)
	} else {
		try = withTikv(*address, *side == "go-async")
	}
	begin := time.Now().Add(time.Duration(*warmUp * float64(time.Second)))
	end := begin.Add(time.Duration(*seconds * float64(time.Second)))
	times := make([][]float64, *atOnce)
	var workers sync.WaitGroup
	for number := range times {
		workers.Add(1)
		go func() {
			defer workers.Done()
			rng := rand.New(rand.NewSource(int64(number)))
			for started := time.Now(); started.Before(end); started = time.Now() {
				source := rng.Intn(*accounts)
				target := (source + 1 + rng.Intn(*accounts-1)) % *accounts
				for !try([2]string{fmt.Sprintf("key-%012d", source), fmt.Sprintf("key-%012d", target)}) {
				}
				if time.Now().After(begin) {
					times[number] = append(times[number], time.Since(started).Seconds()*1000)
				}
			}
		}()
	}
	workers.Wait()
	took := slices.Concat(times...)
	slices.Sort(took)
	must(json.NewEncoder(os.Stdout).Encode(map[string]float64{
		"per_s":  float64(len(took)) / time.Since(begin).Seconds(),
		"p50_ms": took[len(took)/2],
		"p99_ms": took[len(took)*99/100],
		"max_ms": took[len(took)-1],
	}))
}
