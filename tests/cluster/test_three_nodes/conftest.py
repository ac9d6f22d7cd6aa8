from harness.three_nodes import load, scene, trio

__all__ = ["load", "scene", "trio"]
