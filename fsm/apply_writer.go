package fsm

import bolt "go.etcd.io/bbolt"

// writer reads and writes values in a transaction. Instead of returning errors, it remembers the first one, which
// aborts the transaction after the current command. Commands write through a writer so that they can't overlook an
// error. Any write that bypassed it would also make the state's checksum wrong.
type writer struct {
	tx     *bolt.Tx
	writes int // estimated number of changed pages; sweeps depend on it, so all versions must count alike
	err    error

	touched forecastChanges
	changed changedRepos

	// checksumChange is what the writes so far add to the state's checksum.
	checksumChange uint64
	// startsChecksum is true if the checksum must be computed from scratch, as when the state reaches levelAccounting.
	startsChecksum bool
}

// noteWrite updates the checksum and the caches for a key that is about to get a new value, or to be deleted if the
// value is nil.
func (w *writer) noteWrite(table, k, value []byte) {
	w.checksumChange += hashRecord(table, k, value) - hashRecord(table, k, w.get(table, k))
	w.touched.noteWrite(table, k)
	w.changed.noteWrite(table, k)
}

func (w *writer) get(table, k []byte) []byte { return valueOf(w.tx, table, k) }

func (w *writer) has(table, k []byte) bool { return w.tx.Bucket(table).Get(k) != nil }

func (w *writer) put(table, k, v []byte) {
	if v == nil {
		// Until the commit, bbolt returns a nil value as nil, which would look like a missing key.
		v = []byte{}
	}

	w.writes += 1 + len(v)/pageSize
	w.noteWrite(table, k, v)
	w.noteError(w.tx.Bucket(table).Put(k, v))
}

// putNumber stores a number in tableMeta.
func (w *writer) putNumber(k []byte, n uint64) { w.put(tableMeta, k, number(n)) }

// putLarge stores a value that may be large. A small one must not replace a large one.
func (w *writer) putLarge(table, k, v []byte) {
	w.writes += 1 + len(v)/pageSize
	w.noteWrite(table, k, v)
	w.noteError(putLarge(w.tx, table, k, v))
}

// noteError remembers err if it is the transaction's first error.
func (w *writer) noteError(err error) {
	if err != nil && w.err == nil {
		w.err = err
	}
}

func (w *writer) putRecord(table, k []byte, v any) {
	data, err := encode(v)
	w.noteError(err)
	w.put(table, k, data)
}

// putLargeRecord stores a record that may be large. A small one must not replace a large one.
func (w *writer) putLargeRecord(table, k []byte, v any) {
	data, err := encode(v)
	w.noteError(err)
	w.putLarge(table, k, data)
}

// getRecord decodes the record under a key into v, and reports whether the key exists. If it doesn't, v is unchanged.
func (w *writer) getRecord(table, k []byte, v any) bool {
	data := w.get(table, k)
	if data == nil {
		return false
	}

	w.noteError(decode(data, v))
	return true
}

func (w *writer) del(table, k []byte) {
	w.writes++
	w.noteWrite(table, k, nil)
	w.noteError(deleteValue(w.tx, table, k))
}
