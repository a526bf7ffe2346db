package fsm

import (
	"bytes"
	"compress/gzip"
	"encoding/gob"
	"flag"
	"fmt"
	"hash/crc32"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"testing"

	"github.com/hashicorp/raft"
	bolt "go.etcd.io/bbolt"

	"pier/test/kit/tier"
)

var recordLogs = flag.Bool("record", false, "record the replay logs of the command levels that have none yet")

// releasedLevel is the command level of the latest release. Every level up to this one must have recorded logs.
const releasedLevel = 5

// recordedLog is a Raft log together with the effects that it had in a release. Don't rename its fields, because the
// gob files in testdata contain their names.
type recordedLog struct {
	Batches []recordedBatch
	State   map[string]string
}

type recordedBatch struct {
	Entries []*raft.Log
	Results [][]byte
	// Levels has the result of LevelOf for each entry, which can depend on the command's fields.
	Levels []int
	// Checksum covers the state after the batch. It reveals differences that are gone by the end of the log.
	Checksum uint32
}

// Nodes of two versions apply the same log during an upgrade. If this test fails, their states would diverge: undo the
// change, or make it depend on a new command level. Never record the logs of a released level again.
func TestReplayReleasedLogs(t *testing.T) {
	for level := 1; level <= releasedLevel; level++ {
		path := filepath.Join("testdata", "replay", fmt.Sprintf("level-%d.gob.gz", level))
		if _, err := os.Stat(path); *recordLogs && os.IsNotExist(err) {
			writeRecordedLogs(t, path, generateLogs(t, level, 12))
		}

		logs := readRecordedLogs(t, path)
		checkEveryCommandSucceeds(t, logs, level)

		for i, log := range tier.Pick(logs[:1], logs) {
			t.Run(fmt.Sprintf("level %d, log %d", level, i), func(t *testing.T) { replayRecordedLog(t, log) })
		}
	}
}

func TestScenariosCoverEveryCommand(t *testing.T) {
	checkEveryCommandSucceeds(t, generateLogs(t, Level, 6), Level)
}

func replayRecordedLog(t *testing.T, log recordedLog) {
	s := openAtLevel(t, filepath.Join(t.TempDir(), "state.db"), 1)

	for _, want := range log.Batches {
		got := applyAndRecord(t, s, want.Entries)

		// Report only the first batch that differs, because later differences usually follow from it.
		if !t.Failed() {
			compareBatches(t, got, want)
		}
	}

	compare(t, "the final state", log.State, rawContent(t, s))
}

func compareBatches(t *testing.T, got, want recordedBatch) {
	var commands []string
	for i, entry := range want.Entries {
		name := fmt.Sprintf("%T at index %d", Unwrap(commandOf(t, entry)), entry.Index)
		commands = append(commands, name)

		if !bytes.Equal(got.Results[i], want.Results[i]) {
			t.Errorf("%s returns %s, want %s", name, describeResult(got.Results[i]), describeResult(want.Results[i]))
		}
		if got.Levels[i] != want.Levels[i] {
			t.Errorf("%s has the level %d, want %d", name, got.Levels[i], want.Levels[i])
		}
	}

	if got.Checksum != want.Checksum {
		t.Errorf("the state first differs after one of these commands: %q", commands)
	}
}

func describeResult(encoded []byte) string {
	result, err := DecodeResult(encoded)
	if err != nil {
		return fmt.Sprintf("the error %q", err)
	}
	return fmt.Sprintf("%#v", result)
}

// commandOf decodes the command in a log entry. It returns nil for Raft's own entries.
func commandOf(t *testing.T, entry *raft.Log) Command {
	if entry.Type != raft.LogCommand {
		return nil
	}

	_, cmd, err := Decode(entry.Data)
	succeed(t, err)
	return cmd
}

func checkEveryCommandSucceeds(t *testing.T, logs []recordedLog, level int) {
	succeeded := map[reflect.Type]bool{}
	for _, log := range logs {
		for _, batch := range log.Batches {
			for i, entry := range batch.Entries {
				if _, err := DecodeResult(batch.Results[i]); err == nil {
					succeeded[reflect.TypeOf(commandOf(t, entry))] = true
				}
			}
		}
	}

	for _, cmd := range commandTypes {
		if cmd != nil && LevelOf(cmd.(Command)) <= level && !succeeded[reflect.TypeOf(cmd)] {
			t.Errorf("%T never succeeds in the logs of level %d; a new command needs a new level and a scenario", cmd, level)
		}
	}
}

// generateLogs generates logs with the commands up to a level, and records the effects that they have in this build.
func generateLogs(t *testing.T, level, count int) []recordedLog {
	const scenariosPerLog, batchSize = 100, 16

	logs := make([]recordedLog, count)
	for seed := range logs {
		log := &logs[seed]
		s := openAtLevel(t, filepath.Join(t.TempDir(), "state.db"), 1)

		generated := newFullHistory(uint64(level*count+seed), level, scenariosPerLog)
		for batch := range slices.Chunk(generated.logs, batchSize) {
			log.Batches = append(log.Batches, applyAndRecord(t, s, batch))
			checkConsistent(t, s)
		}
		log.State = rawContent(t, s)
	}
	return logs
}

func applyAndRecord(t *testing.T, s *Machine, entries []*raft.Log) recordedBatch {
	batch := recordedBatch{Entries: entries}
	for i, result := range s.ApplyBatch(entries) {
		encoded, _ := result.([]byte)
		batch.Results = append(batch.Results, encoded)
		batch.Levels = append(batch.Levels, LevelOf(commandOf(t, entries[i])))
	}

	state := rawContent(t, s)
	for _, k := range slices.Sorted(maps.Keys(state)) {
		pair := fmt.Appendf(nil, "%d %d %s%s", len(k), len(state[k]), k, state[k])
		batch.Checksum = crc32.Update(batch.Checksum, crc32.IEEETable, pair)
	}
	return batch
}

// rawContent is like content, but doesn't rely on this build's list of tables or on how it stores large values. It
// leaves out the state's checksum, which follows from the other values.
func rawContent(t *testing.T, s *Machine) map[string]string {
	succeed(t, s.Commit())

	values := map[string]string{}
	var addTable func(path []byte, table *bolt.Bucket) error
	addTable = func(path []byte, table *bolt.Bucket) error {
		return table.ForEach(func(k, v []byte) error {
			name := slices.Concat(path, []byte("/"), k)
			if v == nil && table.Bucket(k) != nil {
				return addTable(name, table.Bucket(k))
			}

			values[string(name)] = string(v)
			return nil
		})
	}
	succeed(t, s.view(func(tx *bolt.Tx) error { return tx.ForEach(addTable) }))

	delete(values, "meta/checksum")
	return values
}

func writeRecordedLogs(t *testing.T, path string, logs []recordedLog) {
	var file bytes.Buffer
	compressor, err := gzip.NewWriterLevel(&file, gzip.BestCompression)
	succeed(t, err)

	succeed(t, gob.NewEncoder(compressor).Encode(logs))
	succeed(t, compressor.Close())
	succeed(t, os.WriteFile(path, file.Bytes(), 0o644))
}

func readRecordedLogs(t *testing.T, path string) []recordedLog {
	file, err := os.ReadFile(path)
	succeed(t, err)

	decompressor, err := gzip.NewReader(bytes.NewReader(file))
	succeed(t, err)

	var logs []recordedLog
	succeed(t, gob.NewDecoder(decompressor).Decode(&logs))
	return logs
}
