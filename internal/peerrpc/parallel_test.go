package peerrpc

import (
	"context"
	"errors"
	"maps"
	"testing"
	"testing/synctest"
	"time"

	"pier/internal/model"
)

func TestAskAllLeavesOutNodesThatFailOrHang(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()

		got := AskAll(ctx, []model.NodeID{"hangs", "fails", "works"}, func(id model.NodeID) (int, error) {
			switch id {
			case "hangs":
				<-t.Context().Done()
			case "fails":
				return 0, errors.New("refused")
			}
			return 1, nil
		})

		if want := map[model.NodeID]int{"works": 1}; !maps.Equal(got, want) {
			t.Errorf("AskAll = %v, want only the working node's result, %v", got, want)
		}
	})
}
