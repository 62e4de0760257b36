// One round of the small engine cases on Badger: badger KEYS DIRECTORY. An empty DIRECTORY means no disk.
// Prints one JSON object with the operations per second of each case.
package main

import (
	"encoding/json"
	"fmt"
	"log"
	"math/rand"
	"os"
	"strconv"
	"time"

	"github.com/dgraph-io/badger"
)

const valueBytes, distinctValues = 1024, 64

type workload struct {
	db     *badger.DB
	keys   [][]byte
	values []byte
}

func (w *workload) put(n int) error {
	value := w.values[n%distinctValues*valueBytes:][:valueBytes]
	return w.db.Update(func(txn *badger.Txn) error { return txn.Set(w.keys[n], value) })
}

func (w *workload) get(n int) error {
	txn := w.db.NewTransaction(false)
	defer txn.Discard()
	item, err := txn.Get(w.keys[n])
	if err == nil {
		_, err = item.ValueCopy(nil)
	}
	return err
}

func (w *workload) mixed(n int) error {
	if n%10 < 8 {
		return w.get(n)
	}
	return w.put(n)
}

// rate runs the operation once for each key. Each goroutine takes an equal slice of the keys.
func (w *workload) rate(goroutines int, operation func(int) error) float64 {
	share := len(w.keys) / goroutines
	outcomes := make(chan error)
	began := time.Now()
	for g := 0; g < goroutines; g++ {
		go func(first int) {
			var err error
			for n := first; n < first+share && err == nil; n++ {
				err = operation(n)
			}
			outcomes <- err
		}(g * share)
	}
	for g := 0; g < goroutines; g++ {
		exitOn(<-outcomes)
	}
	return float64(share*goroutines) / time.Since(began).Seconds()
}

func exitOn(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	count, err := strconv.Atoi(os.Args[1])
	exitOn(err)
	settings := badger.DefaultOptions(os.Args[2])
	settings.InMemory, settings.SyncWrites, settings.Logger = os.Args[2] == "", false, nil
	w := workload{values: make([]byte, distinctValues*valueBytes)}
	w.db, err = badger.Open(settings)
	exitOn(err)
	rand.Read(w.values)
	for _, id := range rand.Perm(count) {
		w.keys = append(w.keys, []byte(fmt.Sprintf("key-%012d", id)))
	}
	rates := map[string]float64{}
	rates["embedded put os"] = w.rate(1, w.put)
	rates["embedded repeated get 100k"] = w.rate(1, w.get)
	rates["embedded mixed 8 threads"] = w.rate(8, w.mixed)
	exitOn(w.db.Close())
	exitOn(json.NewEncoder(os.Stdout).Encode(rates))
}
