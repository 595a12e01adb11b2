"""Tests of the simulator and the chaos tools, and scripted scenarios in the simulator."""
