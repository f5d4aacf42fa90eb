"""Tests of real clients against replicated nodes. Each is started by `tests/zeo/driver.rs`."""
