package fsm

// Nodes no longer propose a Sweep by itself, but only as part of a SweepBatch. This file applies the sweeps in the logs
// of versions 0.1.0 and 0.2.0, and must keep producing the same state as those versions.

func (s Sweep) apply(c *change) (Result, error) {
	return s.run(c, s.removeDueItems)
}

// removeDueItems expires the items that the sweep selects, until it has removed about sweepSize records.
func (s Sweep) removeDueItems(c *change) (SweepResult, error) {
	items, more, err := c.dueItems(s)
	if err != nil {
		return SweepResult{}, err
	}

	result := SweepResult{More: more}
	bytesBefore := c.counts.Bytes
	budget := sweepSize

	for _, it := range items {
		if budget <= 0 {
			result.More = true
			break
		}

		// Removing an earlier item may have ended or renewed this item's lease.
		lease := leaseOf(c.tx, it)
		if lease == nil || !s.endsLease(lease, c.hour) {
			continue
		}

		cost, gone := c.expire(it, budget, s.modeFor(c.tx, it))
		budget -= cost

		if gone {
			result.Removed++
		} else if it.kind == kindRepo {
			// The repository was too large to remove in one sweep.
			result.More = true
		}
	}

	result.Freed = bytesBefore - c.counts.Bytes
	return result, nil
}

// dueItems lists up to sweepSize items whose leases the sweep ends, and reports whether there are more.
func (c *change) dueItems(s Sweep) (items []item, more bool, err error) {
	repos, err := s.selectRepos(c.tx)
	if err != nil {
		return nil, false, err
	}

	cursor := c.tx.Bucket(tableDue).Cursor()
	for k, _ := cursor.First(); k != nil; k, _ = cursor.Next() {
		it, lease := parseLeased(stageDue, k, nil)
		if s.stopsAt(lease, c.hour) {
			break
		}
		if !s.selects(it, lease, c.hour, repos) {
			continue
		}

		if len(items) == sweepSize {
			return items, true, nil
		}
		items = append(items, it)
	}

	return items, false, nil
}
