"""Tests the verdict of the soak test with the 720 windows of two hours."""

import unittest
from collections.abc import Callable

from plateau import FOLDER, MEMORY, OPEN_FILES, P99, P99_TOPS, WINDOWS_MIN, Tolerance


def passes(tolerance: Tolerance, value_at_minute: Callable[[float], float]) -> bool:
    return tolerance.judge([value_at_minute(window / 6) for window in range(720)]).is_plateau


def folder_mib(minute: float) -> float:
    return 40 + 64 * (minute / 8 % 1) + 64 * (minute / 12 % 1)


class PlateauTest(unittest.TestCase):
    def test_curve_flat_after_warm_up_passes(self) -> None:
        for tolerance in (MEMORY, FOLDER, OPEN_FILES, P99):
            self.assertTrue(passes(tolerance, lambda minute: min(10 * minute, 400)))

    def test_curve_with_steady_growth_fails(self) -> None:
        self.assertFalse(passes(MEMORY, lambda minute: 300 + minute / 2))
        self.assertFalse(passes(OPEN_FILES, lambda minute: 100 + minute // 5))
        self.assertFalse(passes(P99, lambda minute: 5 + minute / 10))

    def test_memory_with_late_leak_fails(self) -> None:
        self.assertFalse(passes(MEMORY, lambda minute: 300 + 5 * max(0, minute - 110)))

    def test_latency_with_late_collapse_fails(self) -> None:
        self.assertTrue(passes(P99_TOPS, lambda minute: 9_000 if minute > 119 else 5))
        self.assertFalse(passes(P99_TOPS, lambda minute: 9_000 if minute > 110 else 5))

    def test_folder_with_rotating_journals_passes(self) -> None:
        self.assertTrue(passes(FOLDER, folder_mib))

    def test_folder_with_leak_beside_journals_fails(self) -> None:
        self.assertFalse(passes(FOLDER, lambda minute: folder_mib(minute) + minute / 2))

    def test_short_peak_changes_no_verdict(self) -> None:
        for tolerance in (MEMORY, P99):
            self.assertTrue(passes(tolerance, lambda minute: 9_000 if minute > 119 else 100))
            self.assertFalse(passes(tolerance, lambda minute: 9_000 if 60 < minute < 61 else minute))

    def test_small_value_with_small_rise_passes(self) -> None:
        self.assertTrue(passes(P99, lambda minute: 1 if minute < 80 else 1.5))

    def test_run_with_few_windows_has_no_verdict(self) -> None:
        self.assertRaises(ValueError, MEMORY.judge, [1] * (WINDOWS_MIN - 1))


if __name__ == "__main__":
    unittest.main()
