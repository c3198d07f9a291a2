// Verifies one shard's log with Go's sumdb/note and sumdb/tlog.
//
// usage: main URL LOG_KEY NAME:SECRET FIRST_OFFSET OLD_CHECKPOINT
//
// URL ends in /v1/audit/SHARD/. The entries from FIRST_OFFSET on must be readable. The latest
// checkpoint must extend OLD_CHECKPOINT.
package main

import (
	"encoding/binary"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"strconv"
	"strings"

	"golang.org/x/mod/sumdb/note"
	"golang.org/x/mod/sumdb/tlog"
)

const tileHeight = 8

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func get(path string, authenticate bool) []byte {
	request := must(http.NewRequest("GET", os.Args[1]+path, nil))
	if authenticate {
		name, secret, _ := strings.Cut(os.Args[3], ":")
		request.SetBasicAuth(name, secret)
	}
	response := must(http.DefaultClient.Do(request))
	defer response.Body.Close()
	body := must(io.ReadAll(response.Body))
	if response.StatusCode != http.StatusOK {
		log.Fatalf("GET %s: %s", path, body)
	}
	return body
}

func getHashes(format string, args ...any) (hashes []tlog.Hash) {
	for data := get(fmt.Sprintf(format, args...), false); len(data) > 0; data = data[32:] {
		hashes = append(hashes, *(*tlog.Hash)(data))
	}
	return hashes
}

// tlog.ParseTree accepts only the origin of Go's checksum database.
func openCheckpoint(data []byte) tlog.Tree {
	verifier := must(note.NewVerifier(os.Args[2]))
	origin, rest, _ := strings.Cut(must(note.Open(data, note.VerifierList(verifier))).Text, "\n")
	if origin != verifier.Name() {
		log.Fatalf("unexpected origin %s", origin)
	}
	return must(tlog.ParseTree([]byte("go.sum database tree\n" + rest)))
}

// C2SP paths omit the height, and name the data tiles "entries".
var toC2SP = strings.NewReplacer("tile/8/data/", "tile/entries/", "tile/8/", "tile/")

type tileReader map[tlog.Tile][]byte

func (tileReader) Height() int                     { return tileHeight }
func (tileReader) SaveTiles([]tlog.Tile, [][]byte) {}

func (cache tileReader) ReadTiles(tiles []tlog.Tile) (data [][]byte, err error) {
	for _, tile := range tiles {
		if cache[tile] == nil {
			cache[tile] = get(toC2SP.Replace(tile.Path()), false)
		}
		data = append(data, cache[tile])
	}
	return data, nil
}

// Returns the hashes of the entries in the bundles that begin at or after offset `first`.
func readEntries(first, size int64) map[int64]tlog.Hash {
	hashes := map[int64]tlog.Hash{}
	for offset := (first + 255) / 256 * 256; offset < size; {
		tile := tlog.Tile{H: tileHeight, L: -1, N: offset / 256, W: 256}
		if size-offset < 256 {
			tile.W = int(size - offset)
		}
		for data := get(toC2SP.Replace(tile.Path()), true); len(data) > 0; offset++ {
			end := 2 + int(binary.BigEndian.Uint16(data))
			hashes[offset], data = tlog.RecordHash(data[2:end]), data[end:]
		}
		if offset != tile.N*256+int64(tile.W) {
			log.Fatalf("%s has the wrong number of entries", tile.Path())
		}
	}
	return hashes
}

func main() {
	tree, old := openCheckpoint(get("checkpoint", false)), openCheckpoint([]byte(os.Args[5]))
	check(tlog.CheckTree(getHashes("consistency?from=%d&size=%d", old.N, tree.N),
		tree.N, tree.Hash, old.N, old.Hash))
	entries := readEntries(must(strconv.ParseInt(os.Args[4], 10, 64)), tree.N)
	// This reader verifies each tile against the signed root.
	tiles := tlog.TileHashReader(tree, tileReader{})
	for offset := int64(0); offset < tree.N; offset++ {
		leaf := must(tiles.ReadHashes([]int64{tlog.StoredHashIndex(0, offset)}))[0]
		if hash, found := entries[offset]; found && hash != leaf {
			log.Fatalf("entry %d does not match its leaf", offset)
		}
		check(tlog.CheckRecord(getHashes("inclusion?offset=%d&size=%d", offset, tree.N),
			tree.N, tree.Hash, offset, leaf))
		check(tlog.CheckTree(getHashes("consistency?from=%d&size=%d", offset+1, tree.N),
			tree.N, tree.Hash, offset+1, must(tlog.TreeHash(offset+1, tiles))))
	}
	fmt.Printf("%d leaves, %d entries\n", tree.N, len(entries))
}
