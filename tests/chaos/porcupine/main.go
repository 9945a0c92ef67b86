// Checks a history with Porcupine: go run . HISTORY.json PICTURE.html
//
// It prints Ok, Illegal, or Unknown if the search takes too long. Unless the history is Ok, it writes the picture.
package main

import (
	"encoding/json"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/anishathalye/porcupine"
)

const patience = 4 * time.Minute

type history struct {
	Calls  []call
	Events []porcupine.Annotation
}

// operations lets a call with an unknown outcome last beyond all others, on a line of its own. So it can take
// effect at any time after it began, also so late that nobody sees it.
func (h history) operations() (operations []porcupine.Operation) {
	end, line := int64(0), 0
	for _, c := range h.Calls {
		end, line = max(end, c.Ended), max(line, c.Client)
	}
	for _, c := range h.Calls {
		operation := porcupine.Operation{ClientId: c.Client, Input: c, Call: c.Began, Return: c.Ended}
		if c.Unknown {
			line++
			operation.ClientId, operation.Return = line, end+1
		}
		operations = append(operations, operation)
	}
	return operations
}

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	if len(os.Args) != 3 {
		log.Fatal("usage: porcupine HISTORY.json PICTURE.html")
	}
	file, err := os.Open(os.Args[1])
	must(err)
	defer file.Close()
	var h history
	decoder := json.NewDecoder(file)
	decoder.DisallowUnknownFields()
	must(decoder.Decode(&h))
	if len(h.Calls) == 0 {
		log.Fatal("the history has no calls")
	}
	verdict, info := porcupine.CheckOperationsVerbose(model, h.operations(), patience)
	if verdict != porcupine.Ok {
		info.AddAnnotations(h.Events)
		must(porcupine.VisualizePath(model, info, os.Args[2]))
	}
	fmt.Println(verdict)
}
