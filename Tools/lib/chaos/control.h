// Settings and counters for the preloaded libraries of one node. They are in a file that both the node and the chaos
// tool map into memory. `control.py` has the same fields in the same order.
#ifndef CHAOS_CONTROL_H
#define CHAOS_CONTROL_H
#include <stdatomic.h>
#include <stdint.h>

struct control {
  _Atomic int64_t clock_offset_ns;  // added to the wall clock
  _Atomic int64_t sync_delay_us;    // additional duration of every sync
  _Atomic int64_t sync_error;       // errno for every sync, 0 for none
  _Atomic int64_t write_error;      // errno for changes of files and directories, 0 for none
  _Atomic int64_t sync_lies;        // 1: syncs do nothing, but report success
  _Atomic int64_t clock_reads;      // counters, which show that the library is loaded
  _Atomic int64_t syncs;
  _Atomic int64_t writes;
  _Atomic int64_t strangers;        // changes that the undo journal cannot undo
};

// The mapped page, or zeros if CHAOS_CONTROL is not set.
extern struct control *control;
#endif
