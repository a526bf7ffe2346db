package late

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"
)

func TestCheckLearnsOfEachGapOnce(t *testing.T) {
	began := time.Now()

	var told []bool
	ctx := WithCheck(t.Context(), began, func(_ context.Context, afterGap bool) error {
		told = append(told, afterGap)
		return nil
	})

	for _, gap := range []time.Duration{-time.Second, time.Second, time.Second, 2 * time.Second} {
		if err := Confirm(ctx, began.Add(gap)); err != nil {
			t.Fatal(err)
		}
	}

	if want := []bool{false, true, false, true}; !slices.Equal(told, want) {
		t.Errorf("the values of afterGap = %v, want %v", told, want)
	}
}

func TestWhichContextsKeepTheirChecks(t *testing.T) {
	began := time.Now()
	abandoned := WithCheck(t.Context(), began, func(context.Context, bool) error { return ErrAbandoned })
	nested := WithCheck(abandoned, began, func(context.Context, bool) error { return nil })
	before, after := began.Add(-time.Second), began.Add(time.Second)

	for name, test := range map[string]struct {
		ctx  context.Context
		gap  time.Time
		want error
	}{
		"a further check":       {nested, before, ErrAbandoned},
		"WithoutCancel":         {context.WithoutCancel(abandoned), before, ErrAbandoned},
		"Finish without a gap":  {Finish(abandoned), before, nil},
		"Finish after a gap":    {Finish(abandoned), after, ErrAbandoned},
		"WithoutChecks and gap": {WithoutChecks(abandoned), after, nil},
	} {
		if err := Confirm(test.ctx, test.gap); !errors.Is(err, test.want) {
			t.Errorf("Confirm with %s = %v, want %v", name, err, test.want)
		}
	}
}
