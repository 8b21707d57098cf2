// Appends to a file with colinmarc/hdfs, which keeps the block's generation stamp when it appends.
package main

import (
	"bytes"
	"errors"
	"log"
	"math/rand"
	"time"

	"github.com/colinmarc/hdfs/v2"
)

const (
	path      = "/go-appends"
	blockSize = 1 << 20
)

func main() {
	client, err := hdfs.New("")
	check(err)
	writer, err := client.CreateFile(path, 3, blockSize, 0o644)
	check(err)
	check(writer.Close())

	// These lengths end inside a checksum chunk, on a chunk boundary, on a block boundary, and in a later block.
	var content []byte
	for _, length := range []int{4, 8, 512, 513, 5000, blockSize, blockSize + 1, 2*blockSize + 100} {
		more := make([]byte, length-len(content))
		rand.Read(more)
		content = append(content, more...)

		writer, err := client.Append(path)
		check(err)
		_, err = writer.Write(more)
		check(err)
		check(closeWhenReplicated(writer))

		found, err := client.ReadFile(path)
		check(err)
		if !bytes.Equal(found, content) {
			log.Fatalf("content mismatch: wrote %d bytes, read %d", len(content), len(found))
		}
	}
}

// The library expects the caller to retry Close until the DataNodes have reported the last block.
func closeWhenReplicated(writer *hdfs.FileWriter) error {
	err := writer.Close()
	for attempt := 0; errors.Is(err, hdfs.ErrReplicating) && attempt < 600; attempt++ {
		time.Sleep(100 * time.Millisecond)
		err = writer.Close()
	}
	return err
}

func check(err error) {
	if err != nil {
		log.Panic(err)
	}
}
