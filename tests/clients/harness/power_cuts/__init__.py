"""The parts of test_power_cuts.py. Start reading at run.py."""
