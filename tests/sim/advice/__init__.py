"""An operator who knows only the printed advice, and the checks of where that advice leads."""
