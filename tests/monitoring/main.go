// Evaluates PromQL over /metrics output with Prometheus' own engine.
//
// Standard input is a JSON object with `scrapes` (each with target labels, honorLabels, and the text) and
// `queries`. The output has, for each query, the number of matching series or an error.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"log"
	"os"
	"sort"
	"time"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/textparse"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/util/annotations"
)

type scrape struct {
	Labels      map[string]string `json:"labels"`
	HonorLabels bool              `json:"honorLabels"`
	Text        string            `json:"text"`
}

type input struct {
	Scrapes []scrape `json:"scrapes"`
	Queries []string `json:"queries"`
}

type answer struct {
	Query  string `json:"query"`
	Series int    `json:"series"`
	Error  string `json:"error,omitempty"`
}

// Each sample is stored twice, 30 seconds apart, because rate() needs two points.
const apart = 30 * time.Second

type sample struct {
	at    int64
	value float64
}

func (s sample) ST() int64                     { return 0 }
func (s sample) T() int64                      { return s.at }
func (s sample) F() float64                    { return s.value }
func (s sample) H() *histogram.Histogram       { return nil }
func (s sample) FH() *histogram.FloatHistogram { return nil }
func (s sample) Type() chunkenc.ValueType      { return chunkenc.ValFloat }
func (s sample) Copy() chunks.Sample           { return s }

// memory is an in-memory store of series for the engine.
type memory []storage.Series

func (m memory) Querier(int64, int64) (storage.Querier, error) { return m, nil }
func (m memory) Close() error                                  { return nil }

func (m memory) LabelValues(context.Context, string, *storage.LabelHints, ...*labels.Matcher) ([]string, annotations.Annotations, error) {
	return nil, nil, errors.New("not asked for by queries")
}

func (m memory) LabelNames(context.Context, *storage.LabelHints, ...*labels.Matcher) ([]string, annotations.Annotations, error) {
	return nil, nil, errors.New("not asked for by queries")
}

func (m memory) Select(_ context.Context, _ bool, _ *storage.SelectHints, matchers ...*labels.Matcher) storage.SeriesSet {
	found := memory{}
	for _, series := range m {
		if matches(series.Labels(), matchers) {
			found = append(found, series)
		}
	}
	sort.Slice(found, func(a, b int) bool { return labels.Compare(found[a].Labels(), found[b].Labels()) < 0 })
	return &set{series: found, at: -1}
}

func matches(of labels.Labels, matchers []*labels.Matcher) bool {
	for _, matcher := range matchers {
		if !matcher.Matches(of.Get(matcher.Name)) {
			return false
		}
	}
	return true
}

type set struct {
	series memory
	at     int
}

func (s *set) Next() bool                        { s.at++; return s.at < len(s.series) }
func (s *set) At() storage.Series                { return s.series[s.at] }
func (s *set) Err() error                        { return nil }
func (s *set) Warnings() annotations.Annotations { return nil }

func parse(one scrape, now time.Time) (memory, error) {
	symbols := labels.NewSymbolTable()
	parser := textparse.NewOpenMetricsParser([]byte(one.Text), symbols)
	var all memory
	for {
		entry, err := parser.Next()
		if errors.Is(err, io.EOF) {
			return all, nil
		}
		if err != nil {
			return nil, err
		}
		if entry != textparse.EntrySeries {
			continue
		}
		_, _, value := parser.Series()
		var own labels.Labels
		parser.Labels(&own)
		builder := labels.NewBuilder(own)
		for name, target := range one.Labels {
			if !one.HonorLabels || own.Get(name) == "" {
				builder.Set(name, target)
			}
		}
		samples := []chunks.Sample{sample{now.Add(-apart).UnixMilli(), value}, sample{now.UnixMilli(), value}}
		all = append(all, storage.NewListSeries(builder.Labels(), samples))
	}
}

func main() {
	var asked input
	if err := json.NewDecoder(os.Stdin).Decode(&asked); err != nil {
		log.Fatal(err)
	}
	now := time.Now()
	var all memory
	for _, one := range asked.Scrapes {
		series, err := parse(one, now)
		if err != nil {
			log.Fatalf("%v: %v", one.Labels, err)
		}
		all = append(all, series...)
	}
	engine := promql.NewEngine(promql.EngineOpts{MaxSamples: 1_000_000, Timeout: time.Minute})
	answers := []answer{}
	for _, query := range asked.Queries {
		told := answer{Query: query}
		prepared, err := engine.NewInstantQuery(context.Background(), all, nil, query, now)
		if err != nil {
			told.Error = err.Error()
		} else if vector, err := prepared.Exec(context.Background()).Vector(); err != nil {
			told.Error = err.Error()
		} else {
			told.Series = len(vector)
		}
		answers = append(answers, told)
	}
	if err := json.NewEncoder(os.Stdout).Encode(answers); err != nil {
		log.Fatal(err)
	}
}
